//! A store that records its calls and injects faults.

use super::*;
use crate::handler::{CommitError, Transactional};
use crate::outbox::MemoryOutboxStore;

#[derive(Clone)]
pub(crate) struct Spy {
    pub(crate) inner: MemorySagaStore,
    calls: Arc<Mutex<Vec<&'static str>>>,
    is_down: Arc<Mutex<Down>>,
    fault: Arc<Mutex<Option<Fault>>>,
    /// A commit whose response was lost, and that is not applied yet.
    under_way: Arc<Mutex<Option<(SagaClaim, SagaWrite)>>>,
}

/// Chooses an error from a call's method name, key and write.
type Fault = Box<dyn Fn(&str, &str, Option<&SagaWrite>) -> Option<ErrorKind> + Send>;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Down {
    No,
    /// Every call fails without effect.
    Yes,
    /// The next write is applied, but its response is lost.
    Deaf,
    /// The next write fails without effect. The store is then `Slow`.
    Disconnected(Duration),
    /// The next renewal takes this long, as when the pool waits for the database to return.
    Slow(Duration),
    /// Every call panics.
    Panicking,
}

impl Spy {
    pub(crate) fn new() -> Self {
        Self::over(MemorySagaStore::new())
    }

    pub(crate) fn sending(outbox: &MemoryOutboxStore) -> Self {
        Self::over(MemorySagaStore::new().outbox(outbox.clone()))
    }

    fn over(inner: MemorySagaStore) -> Self {
        Self {
            inner,
            calls: Arc::default(),
            is_down: Arc::new(Mutex::new(Down::No)),
            fault: Arc::default(),
            under_way: Arc::default(),
        }
    }

    pub(crate) fn calls(&self) -> Vec<&'static str> {
        self.calls.lock().unwrap().clone()
    }

    pub(crate) fn count_calls(&self, method: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|call| **call == method).count()
    }

    pub(crate) fn is(&self, down: Down) {
        *self.is_down.lock().unwrap() = down;
    }

    pub(crate) fn refuses(
        &self,
        fault: impl Fn(&str, &str, Option<&SagaWrite>) -> Option<ErrorKind> + Send + 'static,
    ) {
        *self.fault.lock().unwrap() = Some(Box::new(fault));
    }

    pub(crate) fn refuses_nothing(&self) {
        *self.fault.lock().unwrap() = None;
    }

    /// Returns the injected error. For a timeout, hangs instead.
    async fn faulty(&self, call: &'static str, key: &str, write: Option<&SagaWrite>) -> Result<()> {
        let fault = self.fault.lock().unwrap().as_ref().and_then(|fault| fault(call, key, write));
        match fault {
            Some(ErrorKind::Timeout) => std::future::pending().await,
            Some(kind) => Err(Error::new(kind, "it is refused")),
            None => Ok(()),
        }
    }

    async fn ask<T>(
        &self,
        call: &'static str,
        question: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.calls.lock().unwrap().push(call);
        let down = *self.is_down.lock().unwrap();
        assert!(down != Down::Panicking, "a bug in the store");
        if down == Down::Yes {
            return Err(Error::new(ErrorKind::Store, "the database is away"));
        }
        match (down, call) {
            (Down::Disconnected(outage), "write") => {
                self.is(Down::Slow(outage));
                return Err(Error::new(ErrorKind::Store, "the connection was reset"));
            }
            (Down::Slow(outage), "renew") => {
                self.is(Down::No);
                tokio::time::sleep(outage).await;
            }
            _ => {}
        }
        let answer = question.await;
        if down == Down::Deaf && call == "write" {
            self.is(Down::No);
            return Err(Error::new(ErrorKind::Store, "the answer was lost"));
        }
        answer
    }
}

impl SagaStore for Spy {
    async fn insert(&self, new: &NewSaga, lease: Duration) -> Result<Option<ClaimedSaga>> {
        self.ask("insert", self.inner.insert(new, lease)).await
    }

    async fn claim_due(
        &self,
        saga: &str,
        steps: &str,
        most: usize,
        lease: Duration,
    ) -> Result<Vec<ClaimedSaga>> {
        self.faulty("claim_due", saga, None).await?;
        self.ask("claim_due", self.inner.claim_due(saga, steps, most, lease)).await
    }

    async fn claim(&self, key: &str, steps: &str, lease: Duration) -> Result<Option<ClaimedSaga>> {
        self.ask("claim", self.inner.claim(key, steps, lease)).await
    }

    async fn write(&self, claim: &SagaClaim, write: &SagaWrite) -> Result<bool> {
        self.faulty("write", claim.key(), Some(write)).await?;
        self.ask("write", self.inner.write(claim, write)).await
    }

    async fn renew(&self, claim: &SagaClaim, lease: Duration) -> Result<bool> {
        self.faulty("renew", claim.key(), None).await?;
        let under_way = self.under_way.lock().unwrap().take();
        if let Some((claim, write)) = under_way {
            // A renewal waits for the pending commit's row lock.
            let _ = self.inner.write(&claim, &write).await?;
        }
        self.ask("renew", self.inner.renew(claim, lease)).await
    }

    async fn change(&self, read: &StoredSaga, write: &SagaWrite) -> Result<bool> {
        self.ask("change", self.inner.change(read, write)).await
    }

    async fn find(&self, key: &str) -> Result<Option<StoredSaga>> {
        self.ask("find", self.inner.find(key)).await
    }

    async fn list(&self, query: &SagaQuery) -> Result<Vec<StoredSaga>> {
        self.ask("list", self.inner.list(query)).await
    }

    async fn with_unknown_steps(
        &self,
        saga: &str,
        known: &[&str],
        most: usize,
    ) -> Result<Vec<StoredSaga>> {
        self.faulty("with_unknown_steps", saga, None).await?;
        self.ask("with_unknown_steps", self.inner.with_unknown_steps(saga, known, most)).await
    }

    async fn check(&self) -> Result<()> {
        self.faulty("check", "", None).await
    }

    async fn count(&self, saga: &str, status: SagaStatus, limit: u64) -> Result<u64> {
        self.inner.count(saga, status, limit).await
    }

    async fn lag(&self, saga: &str, steps: &str) -> Result<Duration> {
        self.inner.lag(saga, steps).await
    }

    fn sends(&self) -> bool {
        self.inner.sends()
    }
}

impl JoinsTransaction<()> for Spy {
    async fn insert_in(&self, transaction: &mut (), new: &NewSaga) -> Result<bool> {
        self.ask("insert_in", self.inner.insert_in(transaction, new)).await
    }

    async fn lock_in(&self, transaction: &mut (), key: &str) -> Result<Option<StoredSaga>> {
        self.ask("lock_in", self.inner.lock_in(transaction, key)).await
    }

    async fn change_in(
        &self,
        transaction: &mut (),
        locked: &StoredSaga,
        write: &SagaWrite,
    ) -> Result<()> {
        self.ask("change_in", self.inner.change_in(transaction, locked, write)).await
    }
}

impl Transactional for Spy {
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

/// Every commit loses its response, and is applied by the next renewal.
impl TransactionalSagaStore for Spy {
    async fn begin(&self, _: Duration) -> Result<()> {
        Ok(())
    }

    async fn commit(
        &self,
        (): (),
        claim: &SagaClaim,
        write: &SagaWrite,
    ) -> Result<bool, CommitError> {
        *self.under_way.lock().unwrap() = Some((claim.clone(), write.clone()));
        Err(CommitError::Unknown(Error::new(ErrorKind::Store, "the answer was lost")))
    }
}

// promise: SG-7
#[tokio::test(start_paused = true)]
async fn store_outage_error_reports_known_state() {
    let store = Spy::new();
    let trace = Trace::default();
    store.is(Down::Yes);
    let saga = three_steps(store.clone(), &trace);
    let error = saga.run("o-1", &1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Store);
    assert!(error.to_string().contains("may or may not have been created"), "{error}");
    assert!(trace.all().is_empty());
    assert_eq!(saga.start("o-1", &1).await.unwrap_err().kind(), ErrorKind::Store);

    // An outage during a step: the write is retried for one lease, and the saved state remains.
    store.is(Down::No);
    let cut = {
        let store = store.clone();
        let trace = trace.clone();
        move |given: u32, step: StepContext| {
            trace.note(format!("{} #{}", step.step(), step.attempt()));
            store.is(Down::Yes);
            std::future::ready(Ok::<_, HandlerError>(given))
        }
    };
    let saga =
        Saga::durable("cut", store.clone()).external_step("pay", cut, nothing).build().unwrap();
    let error = saga.run("o-1", &1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Store);
    assert!(error.to_string().contains("let a worker resume from the last saved state"), "{error}");
    store.is(Down::No);
    tokio::time::sleep(LEASE).await;
    let instance = saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!((instance.status, instance.is_held), (SagaStatus::Running, false));
}

#[tokio::test(start_paused = true)]
async fn unacknowledged_write_does_not_rerun_step() {
    for last in [false, true] {
        let store = Spy::new();
        let trace = Trace::default();
        let deaf = {
            let store = store.clone();
            let trace = trace.clone();
            move |given: u32, step: StepContext| {
                trace.note(format!("{} #{}", step.step(), step.attempt()));
                store.is(Down::Deaf);
                std::future::ready(Ok::<_, HandlerError>(given + 1))
            }
        };
        let saga = Saga::durable("order", store.clone()).external_step("pay", deaf, nothing);
        let saga = match last {
            true => saga.build(),
            false => saga.external_step("ship", noted(&trace), nothing).build(),
        };
        let result = saga.unwrap().run("o-1", &1).await.unwrap();
        assert_eq!(result.output(), Some(if last { &2 } else { &3 }));
        assert_eq!(trace.count("pay"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn outage_longer_than_lease_does_not_postpone_instance() {
    let store = Spy::new();
    let trace = Trace::default();
    let cut = {
        let store = store.clone();
        let trace = trace.clone();
        move |given: u32, step: StepContext| {
            trace.note(step.step());
            store.is(Down::Disconnected(10 * SECOND));
            std::future::ready(Ok::<_, HandlerError>(given))
        }
    };
    let saga = Saga::durable("order", store)
        .lease(5 * SECOND)
        .external_step("pay", cut, nothing)
        .build()
        .unwrap();
    assert_eq!(saga.run("o-1", &1).await.unwrap().output(), Some(&1));

    let _ = saga.start("o-2", &1).await.unwrap();
    let worker = saga.worker().concurrency(1).start();
    until(&saga, "o-2", SagaStatus::Completed).await;
    assert_eq!((trace.count("pay"), worker.counters().failed), (2, 0));
}
