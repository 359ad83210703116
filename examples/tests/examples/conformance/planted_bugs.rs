//! The suite must fail for each of these stores, in the cases that name its bug and in no other.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use acemq::{
    OutboxRecord, Result, conformance,
    idempotency::{Claim, IdempotencyStore, Lease, TypedClaim, TypedKey},
    outbox::{
        Discard, MemoryOutboxStore, OutboxCounts, OutboxStore, StuckRecord,
        store::{ClaimedRecord, FailedRecord, RecordClaim, StoredRecord},
    },
};
use tokio::time::{Instant, sleep};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    ReadsThenWrites,
    ConfirmKeepsExpiry,
    RenewExtendsNothing,
    PurgeDeletesNothing,
    DropsExchange,
    DropsContentType,
    /// No bug: rows vanish when they expire, as in Redis.
    ExpiresRowsItself,
    /// No bug: the machine is busy.
    RenewsSlowly,
}

#[derive(Clone)]
struct Row {
    /// `None` once it is confirmed.
    token: Option<String>,
    tag: Option<String>,
    expires_at: Instant,
}

type Rows = HashMap<String, Row>;

struct Inbox {
    rows: Arc<Mutex<Rows>>,
    own_mutex: tokio::sync::Mutex<()>,
    lifetime: Duration,
    flaws: &'static [Flaw],
}

impl Inbox {
    fn rows(&self) -> MutexGuard<'_, Rows> {
        let mut rows = self.rows.lock().expect("no panic");
        if self.flaws.contains(&Flaw::ExpiresRowsItself) {
            rows.retain(|_, row| row.expires_at > Instant::now());
        }
        rows
    }

    fn live(&self, key: &str) -> Option<Row> {
        self.rows().get(key).filter(|row| row.expires_at > Instant::now()).cloned()
    }

    fn write(&self, lease: &Lease, token: Option<&str>, expires_at: Instant) {
        let tag = lease.typed_key().tag().map(str::to_owned);
        let row = Row { token: token.map(str::to_owned), tag, expires_at };
        self.rows().insert(lease.key().to_owned(), row);
    }

    fn holds(&self, lease: &Lease) -> bool {
        let token = self.live(lease.key()).and_then(|row| row.token);
        token.is_some_and(|token| token == lease.token())
    }
}

impl IdempotencyStore for Inbox {
    async fn claim(&self, key: &TypedKey) -> TypedClaim<Claim> {
        let _turn = self.own_mutex.lock().await;
        if let Some(row) = self.live(key.key()) {
            return Ok(match row.token {
                Some(_) => Ok(Claim::InProgress),
                None => key.check(row.tag.as_deref()).map(|()| Claim::AlreadyConfirmed),
            });
        }
        if self.flaws.contains(&Flaw::ReadsThenWrites) {
            tokio::task::yield_now().await;
        }
        let lease = Lease::typed(key.clone(), testkit::unique("token"));
        self.write(&lease, Some(lease.token()), Instant::now() + self.lifetime);
        Ok(Ok(Claim::Owned(lease)))
    }

    async fn is_confirmed(&self, key: &str) -> Result<bool> {
        Ok(self.live(key).is_some_and(|row| row.token.is_none()))
    }

    async fn confirm(&self, lease: &Lease) -> Result<()> {
        let expires_at = match self.live(lease.key()) {
            Some(row) if self.flaws.contains(&Flaw::ConfirmKeepsExpiry) => row.expires_at,
            _ => Instant::now() + self.lifetime,
        };
        self.write(lease, None, expires_at);
        Ok(())
    }

    async fn release(&self, lease: &Lease) -> Result<()> {
        if self.holds(lease) {
            self.rows().remove(lease.key());
        }
        Ok(())
    }

    async fn renew(&self, lease: &Lease) -> Result<bool> {
        let is_held = self.holds(lease);
        if is_held && !self.flaws.contains(&Flaw::RenewExtendsNothing) {
            self.write(lease, Some(lease.token()), Instant::now() + self.lifetime);
        }
        if self.flaws.contains(&Flaw::RenewsSlowly) {
            sleep(Duration::from_secs(10)).await;
        }
        Ok(is_held)
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.lifetime)
    }

    fn retention(&self) -> Option<Duration> {
        Some(self.lifetime)
    }

    async fn purge_expired(&self) -> Result<u64> {
        let mut rows = self.rows();
        let before = rows.len();
        if !self.flaws.contains(&Flaw::PurgeDeletesNothing) {
            rows.retain(|_, row| row.expires_at > Instant::now());
        }
        Ok((before - rows.len()) as u64)
    }

    async fn size(&self) -> Result<u64> {
        Ok(self.rows().len() as u64)
    }
}

struct Outbox {
    store: MemoryOutboxStore,
    flaws: &'static [Flaw],
}

impl Outbox {
    fn read(&self, claimed: &ClaimedRecord) -> ClaimedRecord {
        let record = claimed.content().expect("it is readable");
        let column = |flaw, value: &str| match self.flaws.contains(&flaw) {
            true => String::new(),
            false => value.to_owned(),
        };
        let content = OutboxRecord::from_stored(StoredRecord {
            id: record.id().to_owned(),
            exchange_name: column(Flaw::DropsExchange, record.exchange()),
            routing_key: record.routing_key().to_owned(),
            content_type: column(Flaw::DropsContentType, record.content_type()),
            headers: record.headers_json(),
            body: record.body().to_vec(),
            created_at: record.created_at(),
        });
        ClaimedRecord::new(claimed.claim().clone(), claimed.attempts(), content)
    }
}

impl OutboxStore for Outbox {
    async fn claim_batch(&self, size: usize, lease: Duration) -> Result<Vec<ClaimedRecord>> {
        let claimed = self.store.claim_batch(size, lease).await?;
        Ok(claimed.iter().map(|record| self.read(record)).collect())
    }

    async fn purge_published(&self, older_than: Duration) -> Result<u64> {
        if self.flaws.contains(&Flaw::PurgeDeletesNothing) {
            // It counts the record that it should delete.
            return Ok(older_than.is_zero().into());
        }
        self.store.purge_published(older_than).await
    }

    async fn mark_published(&self, claims: &[RecordClaim]) -> Result<()> {
        self.store.mark_published(claims).await
    }

    async fn mark_failed(&self, failures: &[FailedRecord]) -> Result<()> {
        self.store.mark_failed(failures).await
    }

    async fn give_back(&self, claims: &[RecordClaim]) -> Result<()> {
        self.store.give_back(claims).await
    }

    async fn renew(&self, claims: &[RecordClaim], lease: Duration) -> Result<()> {
        self.store.renew(claims, lease).await
    }

    async fn pending_count(&self) -> Result<u64> {
        self.store.pending_count().await
    }

    async fn counts(&self) -> Result<OutboxCounts> {
        self.store.counts().await
    }

    async fn stuck(&self, limit: usize) -> Result<Vec<StuckRecord>> {
        self.store.stuck(limit).await
    }

    async fn retry(&self, id: &str) -> Result<bool> {
        self.store.retry(id).await
    }

    async fn retry_all(&self) -> Result<u64> {
        self.store.retry_all().await
    }

    async fn discard(&self, id: &str) -> Result<Discard> {
        self.store.discard(id).await
    }
}

/// A store's flaws, and the cases that it fails.
type Expected = (&'static [Flaw], &'static [&'static str]);

fn failed_cases(result: Result<()>) -> Vec<String> {
    let report = result.err().map(|error| error.to_string()).unwrap_or_default();
    let cases = report.split("fails the case \"").skip(1);
    cases.filter_map(|case| Some(case.split_once("\", so ")?.0.to_owned())).collect()
}

#[tokio::test(start_paused = true)]
async fn suite_names_each_bug_of_inbox() {
    let stores: [Expected; 8] = [
        (&[], &[]),
        (&[Flaw::ExpiresRowsItself, Flaw::PurgeDeletesNothing], &[]),
        (&[Flaw::RenewsSlowly], &[]),
        (&[Flaw::ReadsThenWrites], &["racing claims"]),
        (&[Flaw::ConfirmKeepsExpiry], &["a confirmation's expiry"]),
        (&[Flaw::RenewExtendsNothing], &["renewal"]),
        (&[Flaw::PurgeDeletesNothing], &["purging keys"]),
        (&[Flaw::ReadsThenWrites, Flaw::RenewExtendsNothing], &["racing claims", "renewal"]),
    ];
    for (flaws, expected) in stores {
        let rows = Arc::default();
        let checked = conformance::idempotency(|lifetime| Inbox {
            rows: Arc::clone(&rows),
            own_mutex: tokio::sync::Mutex::default(),
            lifetime,
            flaws,
        });
        assert_eq!(failed_cases(checked.await), expected, "{flaws:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn suite_names_each_bug_of_outbox() {
    let stores: [Expected; 4] = [
        (&[], &[]),
        (&[Flaw::DropsExchange], &["bodies", "similar and repeated ids"]),
        (&[Flaw::DropsContentType], &["bodies", "similar and repeated ids"]),
        (&[Flaw::PurgeDeletesNothing], &["purging"]),
    ];
    for (flaws, expected) in stores {
        let outbox = Outbox { store: MemoryOutboxStore::new(), flaws };
        let checked =
            conformance::outbox(&outbox, async |record| Ok(outbox.store.try_add(record)?));
        assert_eq!(failed_cases(checked.await), expected, "{flaws:?}");
    }
}

#[tokio::test]
async fn suite_leaves_outbox_with_records_untouched() -> anyhow::Result<()> {
    let outbox = MemoryOutboxStore::new();
    let envelope = acemq::Envelope::new("placed");
    outbox.try_add(&OutboxRecord::new("", "orders", "text/plain", Vec::new(), &envelope)?)?;
    let checked = conformance::outbox(&outbox, async |record| Ok(outbox.try_add(record)?));
    anyhow::ensure!(failed_cases(checked.await) == ["an empty outbox"]);
    anyhow::ensure!(outbox.counts().await?.waiting == 1);
    Ok(())
}
