//! The order service: an order and its event commit together, or neither does.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use acemq::{Client, Envelope, OutboxRecord, Publisher};
use acemq_sql::SqlOutbox;
use anyhow::{Context, Result};
use sqlx::Pool;
use tokio::task::JoinSet;

use crate::{
    database::{self, Database},
    in_flight::{InFlight, STALL_TIMEOUT},
    orders::{Order, Orders, Trouble},
    report::Tally,
};

/// Orders above this amount, in cents, are rolled back.
const CREDIT_LIMIT: i64 = 500_000;

pub struct Shop<DB: Database> {
    pub pool: Pool<DB>,
    pub outbox: SqlOutbox<DB>,
    pub placed: Publisher<Order>,
    pub in_flight: InFlight,
}

/// The result of placing an order.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Placed,
    /// An earlier run has placed it.
    KnownAlready,
    RolledBack,
}

impl<DB: Database> Shop<DB> {
    pub fn new(mq: &Client, exchange: &str, pool: Pool<DB>, in_flight: InFlight) -> Self {
        Self {
            outbox: SqlOutbox::new(pool.clone()),
            placed: mq.publisher(exchange, "order.placed"),
            pool,
            in_flight,
        }
    }

    /// Saves an order and its event in one transaction. The relay publishes the event.
    pub async fn place(&self, order: &Order) -> Result<Outcome> {
        let slot = self.in_flight.reserve().await?;
        let record = self.event(order).await?;

        let mut transaction = self.pool.begin().await?;
        if !database::insert_order::<DB>(&mut transaction, order).await? {
            return Ok(Outcome::KnownAlready); // a transaction that is dropped rolls back
        }
        self.outbox.add(&mut transaction, &record).await?;
        if order.cents() > CREDIT_LIMIT {
            transaction.rollback().await?; // and the event is gone with the order
            return Ok(Outcome::RolledBack);
        }
        slot.take(&order.id);
        transaction.commit().await.with_context(|| format!("commit order {}", order.id))?;

        if order.trouble == Some(Trouble::SentTwice) {
            self.send_duplicate(order).await?;
        }
        Ok(Outcome::Placed)
    }

    /// Simulates a producer that resends after a lost confirm. This bypasses the outbox, so it has
    /// to retry by itself while the broker is unavailable.
    async fn send_duplicate(&self, order: &Order) -> Result<()> {
        let started = Instant::now();
        while let Err(error) = self.placed.send(order).id(order.event_id()).await {
            if !error.is_transient() || started.elapsed() > STALL_TIMEOUT {
                return Err(error.into());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    /// The event of an order. It has an id of its own only so that it can be sent twice.
    async fn event(&self, order: &Order) -> Result<OutboxRecord> {
        if order.trouble == Some(Trouble::Undecodable) {
            // Simulates a producer that sends invalid JSON.
            let envelope = Envelope::new("order.placed").with_id(order.event_id());
            let exchange = self.placed.exchange();
            let body = "{\"id\":";
            let record =
                OutboxRecord::new(exchange, "order.placed", "application/json", body, &envelope)?;
            return Ok(record);
        }
        Ok(self.placed.record(order).id(order.event_id()).await?)
    }
}

/// Places all orders, `DB::CONCURRENCY` at a time.
pub async fn place_all<DB: Database>(shop: &Arc<Shop<DB>>, orders: Orders) -> Result<Tally> {
    let orders = Arc::new(Mutex::new(orders));
    let tally = Arc::new(Mutex::new(Tally::default()));
    let mut workers = JoinSet::new();
    for _ in 0..DB::CONCURRENCY {
        let (shop, orders, tally) = (Arc::clone(shop), Arc::clone(&orders), Arc::clone(&tally));
        workers.spawn(async move {
            let next = || orders.lock().unwrap_or_else(PoisonError::into_inner).next();
            while let Some(order) = next() {
                let order = order?;
                let outcome = shop.place(&order).await?;
                tally.lock().unwrap_or_else(PoisonError::into_inner).record(&order, outcome);
            }
            anyhow::Ok(())
        });
    }
    while let Some(finished) = workers.join_next().await {
        finished??; // the first error ends them all
    }
    let tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(*tally)
}
