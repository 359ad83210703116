//! A store behind a network with latency, outages and lost responses.

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::*;
use crate::handler::{CommitError, Transactional};

/// The time for which a pool waits for the database to return.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Clone, Default)]
pub(super) struct Network {
    pub(super) store: MemorySagaStore,
    /// Whether calls wait during an outage, as in a pool, instead of failing immediately.
    pub(super) waits: bool,
    /// The probabilities that a write or a claim is applied, but its response is lost.
    pub(super) lost_writes: f64,
    pub(super) lost_claims: f64,
    pub(super) outage_end: Arc<Mutex<Option<Instant>>>,
    /// The key and the new status of each transaction that has committed.
    pub(super) commits: Arc<Mutex<Vec<(String, SagaStatus)>>>,
}

impl Network {
    pub(super) fn fail_for(&self, outage: Duration) {
        *self.outage_end.lock().unwrap() = Some(Instant::now() + outage);
    }

    async fn send<T>(&self, loss: f64, call: impl Future<Output = Result<T>>) -> Result<T> {
        let latency = || sleep(Duration::from_millis(fastrand::u64(1..200)));
        let outage_end = self.outage_end.lock().unwrap().filter(|end| *end > Instant::now());
        if let Some(end) = outage_end
            && (!self.waits || timeout(ACQUIRE_TIMEOUT, sleep_until(end)).await.is_err())
        {
            return Err(Error::new(ErrorKind::Store, "the database is unavailable"));
        }
        latency().await;
        let response = call.await;
        latency().await;
        if fastrand::f64() < loss {
            return Err(Error::new(ErrorKind::Store, "the response was lost"));
        }
        response
    }
}

impl SagaStore for Network {
    async fn insert(&self, new: &NewSaga, lease: Duration) -> Result<Option<ClaimedSaga>> {
        self.send(self.lost_claims, self.store.insert(new, lease)).await
    }

    async fn claim_due(
        &self,
        saga: &str,
        steps: &str,
        most: usize,
        lease: Duration,
    ) -> Result<Vec<ClaimedSaga>> {
        self.send(self.lost_claims, self.store.claim_due(saga, steps, most, lease)).await
    }

    async fn claim(&self, key: &str, steps: &str, lease: Duration) -> Result<Option<ClaimedSaga>> {
        self.send(self.lost_claims, self.store.claim(key, steps, lease)).await
    }

    async fn write(&self, claim: &SagaClaim, write: &SagaWrite) -> Result<bool> {
        self.send(self.lost_writes, self.store.write(claim, write)).await
    }

    async fn renew(&self, claim: &SagaClaim, lease: Duration) -> Result<bool> {
        self.send(0.0, self.store.renew(claim, lease)).await
    }

    async fn change(&self, read: &StoredSaga, write: &SagaWrite) -> Result<bool> {
        self.send(self.lost_writes, self.store.change(read, write)).await
    }

    async fn find(&self, key: &str) -> Result<Option<StoredSaga>> {
        self.send(0.0, self.store.find(key)).await
    }

    async fn list(&self, query: &SagaQuery) -> Result<Vec<StoredSaga>> {
        self.send(0.0, self.store.list(query)).await
    }

    async fn with_unknown_steps(
        &self,
        saga: &str,
        known: &[&str],
        most: usize,
    ) -> Result<Vec<StoredSaga>> {
        self.send(0.0, self.store.with_unknown_steps(saga, known, most)).await
    }

    async fn count(&self, saga: &str, status: SagaStatus, limit: u64) -> Result<u64> {
        self.store.count(saga, status, limit).await
    }

    async fn lag(&self, saga: &str, steps: &str) -> Result<Duration> {
        self.store.lag(saga, steps).await
    }

    fn sends(&self) -> bool {
        self.store.sends()
    }
}

/// These calls never yield, which stands in for the row lock.
impl JoinsTransaction<()> for Network {
    async fn insert_in(&self, transaction: &mut (), new: &NewSaga) -> Result<bool> {
        self.store.insert_in(transaction, new).await
    }

    async fn lock_in(&self, transaction: &mut (), key: &str) -> Result<Option<StoredSaga>> {
        self.store.lock_in(transaction, key).await
    }

    async fn change_in(
        &self,
        transaction: &mut (),
        locked: &StoredSaga,
        write: &SagaWrite,
    ) -> Result<()> {
        self.store.change_in(transaction, locked, write).await
    }
}

impl Transactional for Network {
    type Transaction = ();

    async fn roll_back(&self, (): ()) -> bool {
        false
    }

    fn is_conflict(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }

    fn is_contention(&self, _: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
}

impl TransactionalSagaStore for Network {
    async fn begin(&self, _: Duration) -> Result<()> {
        self.send(0.0, async { Ok(()) }).await
    }

    async fn commit(
        &self,
        (): (),
        claim: &SagaClaim,
        write: &SagaWrite,
    ) -> Result<bool, CommitError> {
        let commit = async {
            let is_applied = self.store.write(claim, write).await?;
            if is_applied {
                self.commits.lock().unwrap().push((claim.key().to_owned(), write.status));
            }
            Ok(is_applied)
        };
        self.send(self.lost_writes, commit).await.map_err(CommitError::Unknown)
    }
}
