//! The cases of an outbox. Each leaves no pending record.

use std::{mem, slice, time::Duration};

use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};

use super::case::{
    Checked, DEADLINE, GROWTH, HOUR, LOSS, MOMENT, Report, SIMILAR_KEYS, STALLS, expect, racing,
    unique, until,
};
use crate::{
    envelope::Envelope,
    error::{BoxError, Result},
    outbox::{
        Discard, OutboxRecord, OutboxStore,
        store::{ClaimedRecord, FailedRecord, RecordClaim},
    },
    transport::Properties,
    util::sync::Mutex,
};

const REPUBLISHING: &str = "records can be published twice";

/// Tests an [`OutboxStore`]: bodies, similar and repeated ids, racing relays, fencing, delays, stuck
/// records and purging.
///
/// The store must have no unpublished records, or no case runs. `add` adds a record and commits.
///
/// # Errors
/// Lists each case that failed, with its cost. One that hangs fails after 90 seconds.
///
/// # Cancellation
/// Dropping the future may leave unpublished records.
pub async fn outbox(
    store: &impl OutboxStore,
    add: impl AsyncFn(&OutboxRecord) -> Result<(), BoxError>,
) -> Result<()> {
    let suite = Suite { store, add, ids: Mutex::default(), claims: Mutex::default() };
    let mut report = Report::default();
    // The cases would mark someone else's records as published.
    if report.run("an empty outbox", "no other case has run", suite.expect_counts([0; 4])).await {
        let report = &mut report;
        suite.run(report, "bodies", "messages can be changed or misrouted", suite.bodies()).await;
        suite.run(report, "similar and repeated ids", LOSS, suite.ids()).await;
        suite.run(report, "racing relays", REPUBLISHING, suite.races()).await;
        suite.run(report, "a lost claim", REPUBLISHING, suite.lost_claim()).await;
        suite
            .run(report, "delays", "records can be published early or never", suite.delays())
            .await;
        suite.run(report, "a stuck record", STALLS, suite.stuck()).await;
        suite.run(report, "purging", GROWTH, suite.purging()).await;
    }
    report.finish()
}

pub(super) fn record(id: &str, message_type: &str, body: &[u8]) -> Result<OutboxRecord> {
    let envelope = Envelope { id: id.into(), ..Envelope::new(message_type) };
    OutboxRecord::new("Shop.events", "Grüße", "text/plain", body.to_vec(), &envelope)
}

fn failure(claim: &RecordClaim, retry_after: Duration) -> [FailedRecord; 1] {
    [FailedRecord::new(claim.clone(), format!("it's {}", "ü".repeat(2_000)), retry_after)]
}

struct Suite<'a, S, F> {
    store: &'a S,
    add: F,
    /// What the current case has added and claimed.
    ids: Mutex<Vec<String>>,
    claims: Mutex<Vec<RecordClaim>>,
}

impl<S: OutboxStore, F: AsyncFn(&OutboxRecord) -> Checked> Suite<'_, S, F> {
    /// Removes the records of a failed case, which would fail the next ones too.
    fn run(
        &self,
        report: &mut Report,
        name: &str,
        cost: &str,
        case: impl Future<Output = Checked>,
    ) -> impl Future<Output = ()> {
        let case = report.run(name, cost, case);
        async move {
            let has_passed = case.await;
            let ids = mem::take(&mut *self.ids.lock());
            let claims = mem::take(&mut *self.claims.lock());
            if !has_passed {
                let _ = timeout(DEADLINE, Box::pin(self.remove(&ids, &claims))).await;
            }
        }
    }

    async fn remove(&self, ids: &[String], claims: &[RecordClaim]) {
        let _ = self.store.mark_published(claims).await;
        for id in ids {
            let _ = self.store.discard(id).await;
        }
    }

    async fn add(&self, record: &OutboxRecord) -> Checked {
        self.ids.lock().push(record.id().to_owned());
        (self.add)(record).await
    }

    async fn claim(&self, size: usize, lease: Duration) -> Result<Vec<ClaimedRecord>> {
        let claimed = self.store.claim_batch(size, lease).await?;
        self.claims.lock().extend(claimed.iter().map(|record| record.claim().clone()));
        Ok(claimed)
    }

    async fn add_new(&self) -> Checked<String> {
        let id = unique();
        self.add(&record(&id, "placed", b"{}")?).await?;
        Ok(id)
    }

    /// Waits for the oldest available record.
    async fn next(&self, lease: Duration) -> Checked<ClaimedRecord> {
        loop {
            let mut claimed = self.claim(1, lease).await?;
            if let Some(record) = claimed.pop() {
                return expect("records beyond the batch size", claimed.len(), 0).map(|()| record);
            }
            sleep(MOMENT).await;
        }
    }

    async fn publish(&self, record: &ClaimedRecord) -> Checked {
        Ok(self.store.mark_published(slice::from_ref(record.claim())).await?)
    }

    async fn expect_no_claim(&self, what: &str) -> Checked {
        expect(&format!("claims of {what}"), self.claim(10, HOUR).await?.len(), 0)
    }

    async fn expect_counts(&self, expected: [u64; 4]) -> Checked {
        let counts = self.store.counts().await?;
        let found = [counts.waiting, counts.claimed, counts.exhausted, counts.scheduled];
        expect("waiting, claimed, stuck and scheduled records", found, expected)?;
        expect("pending records", self.store.pending_count().await?, counts.pending())?;
        let sample = self.store.sample(100).await?;
        let expected = [counts.waiting + counts.claimed, counts.exhausted, counts.scheduled];
        expect("the sample", [sample.backlog, sample.stuck, sample.scheduled], expected)
    }

    /// Adds each record twice, and expects each once, unchanged and in order.
    async fn round_trip(&self, records: &[OutboxRecord]) -> Checked {
        for record in records.iter().chain(records) {
            self.add(record).await?;
        }
        self.expect_counts([records.len() as u64, 0, 0, 0]).await?;
        for added in records {
            let claimed = self.next(HOUR).await?;
            let read = claimed.content().map_err(ToString::to_string)?;
            expect("the oldest record", read.id(), added.id())?;
            expect("the exchange", read.exchange(), added.exchange())?;
            expect("the content type", read.content_type(), added.content_type())?;
            expect("the routing key", read.routing_key(), added.routing_key())?;
            expect("the headers", read.headers_json(), added.headers_json())?;
            expect("the body is unchanged", read.body() == added.body(), true)?;
            self.publish(&claimed).await?;
        }
        self.expect_counts([0, 0, 0, 0]).await
    }

    async fn bodies(&self) -> Checked {
        let bodies = [Vec::new(), "é📦 %41'?\\ ".into(), (0..=255).collect(), vec![b'x'; 300_000]];
        let records = bodies.iter().map(|body| record(&unique(), "Grüße", body));
        let to_queue = OutboxRecord::new(
            "",
            "orders",
            "application/json",
            b"{}".to_vec(),
            &Envelope::new("placed"),
        );
        let urgent = Properties { priority: Some(7), ..Properties::default() };
        let to_queue = to_queue?.with_properties(&urgent);
        let records = [to_queue].into_iter().chain(records).collect::<Result<Vec<_>>>()?;
        self.round_trip(&records).await
    }

    async fn ids(&self) -> Checked {
        let prefix = unique();
        let records = SIMILAR_KEYS.iter().map(|id| record(&format!("{prefix}{id}"), "placed", b""));
        let records = records.collect::<Result<Vec<_>>>()?;
        self.round_trip(&records).await?;
        let reused = self.add(&record(records[0].id(), "paid", b"")?).await;
        expect("another message with a known id is refused", reused.is_err(), true)
    }

    async fn races(&self) -> Checked {
        const RECORDS: usize = 40;
        for _ in 0..RECORDS {
            self.add_new().await?;
        }
        let mut claims = Vec::new();
        while claims.len() < RECORDS {
            let relays = (0..4).map(|_| racing(|| self.claim(3, HOUR)));
            let batches = try_join_all(relays).await?;
            claims.extend(batches.iter().flatten().map(|record| record.claim().clone()));
            tokio::task::yield_now().await;
        }
        expect("claims", claims.len(), RECORDS)?;
        self.expect_counts([0, RECORDS as u64, 0, 0]).await?;
        Ok(self.store.mark_published(&claims).await?)
    }

    async fn lost_claim(&self) -> Checked {
        let id = self.add_new().await?;
        let lost = [self.next(MOMENT).await?.claim().clone()];
        let held = [self.next(MOMENT).await?.claim().clone()];
        until(async || Ok(self.store.counts().await?.waiting == 1)).await?;
        self.store.renew(&held, HOUR).await?;
        self.expect_no_claim("a renewed record").await?;

        self.store.mark_failed(&failure(&lost[0], Duration::ZERO)).await?;
        self.store.give_back(&lost).await?;
        self.store.renew(&lost, Duration::ZERO).await?;
        self.expect_no_claim("a record that another relay holds").await?;
        expect("discarding it", self.store.discard(&id).await?, Discard::Claimed)?;

        self.store.give_back(&held).await?;
        self.expect_counts([1, 0, 0, 0]).await?;
        let last = self.next(HOUR).await?;
        expect("attempts", last.attempts(), 0)?;
        self.store.mark_published(&lost).await?;
        self.store.mark_failed(&failure(last.claim(), Duration::ZERO)).await?;
        self.expect_no_claim("a published record").await?;
        expect("discarding it", self.store.discard(&id).await?, Discard::NotFound)
    }

    async fn delays(&self) -> Checked {
        let [later, soon] = [unique(), unique()];
        self.add(&record(&later, "due", b"")?.after(HOUR)).await?;
        self.add(&record(&soon, "due", b"")?.after(MOMENT)).await?;
        let due = self.next(HOUR).await?;
        expect("the due record", due.claim().id(), &soon)?;
        self.expect_counts([0, 1, 0, 1]).await?;
        self.store.mark_failed(&failure(due.claim(), HOUR)).await?;
        self.expect_no_claim("a delayed or a failed record").await?;
        expect("discarding a delayed record", self.store.discard(&later).await?, Discard::Removed)?;
        expect("discarding a failed record", self.store.discard(&soon).await?, Discard::Removed)
    }

    /// Fails the only pending record until it is stuck.
    async fn exhaust(&self, id: &str) -> Checked {
        let mut attempts = 0;
        loop {
            let claimed = self.next(HOUR).await?;
            expect("attempts", claimed.attempts(), attempts)?;
            // A relay repeats a mark whose reply it has not received.
            for _ in 0..2 {
                self.store.mark_failed(&failure(claimed.claim(), Duration::ZERO)).await?;
            }
            attempts += 1;
            if let Some(stuck) = self.store.stuck(10).await?.pop() {
                expect("the stuck record", (&*stuck.id, stuck.attempts), (id, attempts))?;
                let has_reason = stuck.last_error.is_some_and(|text| text.starts_with("it's üü"));
                return expect("it has its last error", has_reason, true);
            }
            tokio::task::yield_now().await;
        }
    }

    async fn stuck(&self) -> Checked {
        let id = &self.add_new().await?;
        expect("a waiting record is retried", self.store.retry(id).await?, false)?;
        self.exhaust(id).await?;
        self.store.purge_published(Duration::ZERO).await?;
        self.expect_counts([0, 0, 1, 0]).await?;
        self.expect_no_claim("a stuck record").await?;
        expect("a stuck record is retried", self.store.retry(id).await?, true)?;
        self.exhaust(id).await?;
        expect("retried records", self.store.retry_all().await?, 1)?;
        self.publish(&self.next(HOUR).await?).await
    }

    async fn purging(&self) -> Checked {
        self.add_new().await?;
        self.publish(&self.next(HOUR).await?).await?;
        self.add_new().await?;
        expect("recent records that are purged", self.store.purge_published(HOUR).await?, 0)?;
        until(async || Ok(self.store.purge_published(Duration::ZERO).await? > 0)).await?;
        until(async || Ok(self.store.purge_published(Duration::ZERO).await? == 0)).await?;
        self.expect_counts([1, 0, 0, 0]).await?;
        self.publish(&self.next(HOUR).await?).await
    }
}
