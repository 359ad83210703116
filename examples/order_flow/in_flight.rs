//! Limits the orders that are committed but not yet handled, and measures their latency.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// How many orders may be in flight.
const LIMIT: usize = 250;

/// The run fails if it makes no progress for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct InFlight {
    slots: Arc<Semaphore>,
    orders: Arc<Mutex<Orders>>,
}

struct Orders {
    committed: HashMap<String, (Instant, OwnedSemaphorePermit)>,
    /// Microseconds from commit to handled.
    latency: Histogram<u64>,
}

/// A slot for an order that is about to be committed.
pub struct Slot<'a> {
    permit: OwnedSemaphorePermit,
    in_flight: &'a InFlight,
}

impl InFlight {
    pub fn new() -> Result<Self> {
        // From a microsecond to an hour, to three digits.
        let latency = Histogram::new_with_bounds(1, 3_600_000_000, 3)?;
        let orders = Orders { committed: HashMap::new(), latency };
        Ok(Self { slots: Arc::new(Semaphore::new(LIMIT)), orders: Arc::new(Mutex::new(orders)) })
    }

    /// Waits for a free slot.
    pub async fn reserve(&self) -> Result<Slot<'_>> {
        let permit = timeout(STALL_TIMEOUT, Arc::clone(&self.slots).acquire_owned())
            .await
            .with_context(|| format!("no order has completed for {STALL_TIMEOUT:?}"))??;
        Ok(Slot { permit, in_flight: self })
    }

    /// Frees a handled order's slot and records its latency.
    pub fn handled(&self, order_id: &str) {
        self.with(|orders| {
            if let Some((committed, _slot)) = orders.committed.remove(order_id) {
                let micros = committed.elapsed().as_micros();
                orders.latency.saturating_record(u64::try_from(micros).unwrap_or(u64::MAX));
            }
        });
    }

    /// Frees the slot of an order that failed permanently.
    pub fn failed(&self, order_id: &str) {
        self.with(|orders| orders.committed.remove(order_id));
    }

    /// A percentile of the time from commit to handled.
    pub fn latency(&self, percent: f64) -> Duration {
        self.with(|orders| Duration::from_micros(orders.latency.value_at_percentile(percent)))
    }

    fn with<R>(&self, work: impl FnOnce(&mut Orders) -> R) -> R {
        work(&mut self.orders.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Slot<'_> {
    /// Takes the slot for an order. Called right before its commit, since it may be handled
    /// before the commit has returned.
    pub fn take(self, order_id: &str) {
        self.in_flight.with(|orders| {
            orders.committed.insert(order_id.to_owned(), (Instant::now(), self.permit))
        });
    }
}
