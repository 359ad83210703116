//! An outbox relay, with a store wrapper that writes the ledger.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    OutboxRelay,
    outbox::{
        ClaimRequest, OutboxStore, RelayOrder, SharedOutboxStore, StuckRecord,
        store::{ClaimedRecord, FailedRecord, OutboxSignal, RecordClaim, RelayLock},
    },
};
use anyhow::Result;

use super::{
    CrashPoint, Fuse, Worker,
    redirects::{Rejections, intercept},
};
use crate::ledger::{Event, Ledger, Moment};

/// Small, so that several relays work concurrently.
pub(crate) const BATCH: usize = 25;
/// The size at which the library's batches start.
pub(super) const DEFAULT_BATCH: usize = 100;
const POLL: Duration = Duration::from_millis(50);
/// With a limited order rate, fast polling would dominate the load.
const SLOW_POLL: Duration = Duration::from_millis(500);

pub(super) async fn run(
    outbox: SharedOutboxStore,
    order: RelayOrder,
    worker: Worker,
) -> Result<()> {
    let Some(mq) = worker.connect().await else { return Ok(()) };
    let rejections = Rejections {
        full_queue: worker.names.full,
        folder: worker.folder,
        random: Mutex::new(worker.random),
    };
    let rejections = worker.is_ordered.then_some(rejections);
    let store = Recording {
        inner: outbox,
        ledger: worker.ledger,
        fuse: worker.fuse,
        exchange: worker.names.exchange,
        rejections,
    };
    let mut relay = OutboxRelay::builder(&mq, store).order(order).lease(worker.lease);
    if !worker.default_relay {
        relay = relay.batch(BATCH).poll(if worker.rate.is_some() { SLOW_POLL } else { POLL });
    }
    let relay = relay.on_error(|error| eprintln!("{error}")).start();
    worker.stop.cancelled().await;
    relay.close().await?;
    Ok(mq.close().await?)
}

/// A store wrapper that writes the ledger and contains the relay's crash points.
struct Recording {
    inner: SharedOutboxStore,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
    /// The run's own exchange.
    exchange: String,
    rejections: Option<Rejections>,
}

fn ids(claims: &[RecordClaim]) -> impl Iterator<Item = &str> {
    claims.iter().map(RecordClaim::id)
}

impl Recording {
    async fn claiming(
        &self,
        claim: impl Future<Output = acemq::Result<Vec<ClaimedRecord>>>,
    ) -> acemq::Result<Vec<ClaimedRecord>> {
        let from = Moment::now();
        let claimed = claim.await?;
        if !claimed.is_empty() {
            let ids = || claimed.iter().map(|record| record.claim().id());
            self.ledger.record_since(from, Event::Claimed, ids());
            self.fuse.reached(CrashPoint::AfterClaim, ids());
        }
        let claimed = claimed.into_iter().map(|record| intercept(record, &self.exchange));
        let Some(rejections) = &self.rejections else { return Ok(claimed.collect()) };
        Ok(claimed.map(|record| rejections.apply(record, &self.ledger)).collect())
    }
}

impl OutboxStore for Recording {
    async fn claim_batch(&self, size: usize, lease: Duration) -> acemq::Result<Vec<ClaimedRecord>> {
        self.claiming(self.inner.claim_batch(size, lease)).await
    }

    async fn claim(&self, request: ClaimRequest) -> acemq::Result<Vec<ClaimedRecord>> {
        self.claiming(self.inner.claim(request)).await
    }

    async fn lead(&self, wait: Duration) -> acemq::Result<Option<RelayLock>> {
        self.inner.lead(wait).await
    }

    async fn mark_published(&self, claims: &[RecordClaim]) -> acemq::Result<()> {
        self.fuse.reached(CrashPoint::BeforeMark, ids(claims));
        let from = Moment::now();
        let marking = self.inner.mark_published(claims);
        let marked = self.fuse.during(CrashPoint::InMark, ids(claims), marking).await;
        let event = if marked.is_ok() { Event::Done } else { Event::Unsure };
        self.ledger.record_since(from, event, ids(claims));
        self.fuse.reached(CrashPoint::AfterMark, ids(claims));
        marked
    }

    async fn mark_failed(&self, failures: &[FailedRecord]) -> acemq::Result<()> {
        self.ledger.record(Event::Failing, failures.iter().map(|failure| failure.claim.id()));
        self.inner.mark_failed(failures).await
    }

    async fn give_back(&self, claims: &[RecordClaim]) -> acemq::Result<()> {
        self.ledger.record(Event::Releasing, ids(claims));
        self.inner.give_back(claims).await
    }

    async fn renew(&self, claims: &[RecordClaim], lease: Duration) -> acemq::Result<()> {
        let from = Moment::now();
        self.inner.renew(claims, lease).await?;
        self.ledger.record_since(from, Event::Renewed, ids(claims));
        Ok(())
    }

    async fn pending_count(&self) -> acemq::Result<u64> {
        self.inner.pending_count().await
    }

    async fn stuck(&self, limit: usize) -> acemq::Result<Vec<StuckRecord>> {
        self.inner.stuck(limit).await
    }

    async fn purge_published(&self, older_than: Duration) -> acemq::Result<u64> {
        self.inner.purge_published(older_than).await
    }

    async fn other_relays(&self) -> acemq::Result<Vec<String>> {
        self.inner.other_relays().await
    }

    fn signal(&self) -> Option<OutboxSignal> {
        self.inner.signal()
    }
}
