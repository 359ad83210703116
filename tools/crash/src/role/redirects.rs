//! Changes where a relay publishes: to the run's own exchange, or to a queue that rejects it.

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use acemq::{
    OutboxRecord,
    outbox::store::{ClaimedRecord, StoredRecord},
};

use crate::{
    entities,
    events::INTERCEPTED,
    ledger::{Event, Ledger},
    switch::Switch,
};

/// On average, one in this many events of entities is rejected. No rule covers the order of others.
const ONE_IN: u8 = 20;

/// Redirects an [`INTERCEPTED`] event to the run's exchange.
pub(super) fn intercept(claimed: ClaimedRecord, exchange: &str) -> ClaimedRecord {
    match claimed.content() {
        Ok(record) if record.exchange() == INTERCEPTED => {
            redirect(&claimed, record, exchange, record.routing_key())
        }
        _ => claimed,
    }
}

/// Redirects records to a queue that rejects every message. Only a first attempt is redirected, so
/// the record's retry succeeds.
pub(super) struct Rejections {
    pub(super) full_queue: String,
    pub(super) folder: PathBuf,
    pub(super) random: Mutex<fastrand::Rng>,
}

impl Rejections {
    pub(super) fn apply(&self, claimed: ClaimedRecord, ledger: &Ledger) -> ClaimedRecord {
        let dice = self.random.lock().unwrap_or_else(PoisonError::into_inner).u8(..ONE_IN);
        let (Ok(record), 0, 0) = (claimed.content(), claimed.attempts(), dice) else {
            return claimed;
        };
        if entities::of(record.id(), record.ordering_key()).is_none()
            || !Switch::Rejections.is_on(&self.folder)
        {
            return claimed;
        }
        ledger.record(Event::Redirected, [record.id()]);
        redirect(&claimed, record, "", &self.full_queue)
    }
}

fn redirect(
    claimed: &ClaimedRecord,
    record: &OutboxRecord,
    exchange: &str,
    routing_key: &str,
) -> ClaimedRecord {
    let redirected = OutboxRecord::from_stored(StoredRecord {
        id: record.id().to_owned(),
        exchange_name: exchange.to_owned(),
        routing_key: routing_key.to_owned(),
        body: record.body().to_vec(),
        content_type: record.content_type().to_owned(),
        headers: record.headers_json(),
        created_at: record.created_at(),
    });
    ClaimedRecord::new(claimed.claim().clone(), claimed.attempts(), redirected)
}
