//! The payment service: charges an order once, however often its event arrives.

use std::sync::atomic::{AtomicU64, Ordering};

use acemq::{HandlerError, Message};
use bytes::Bytes;
use sqlx::Pool;

use crate::{
    database::{self, Database},
    in_flight::InFlight,
    orders::{EVENT_ID_PREFIX, Order, Trouble},
};

/// Attempts per order, including the first.
pub const ATTEMPTS: u32 = 4;

/// A long run reports its progress after this many orders.
const PROGRESS_INTERVAL: u64 = 2_000;

pub struct Payments<DB: Database> {
    pub pool: Pool<DB>,
    pub in_flight: InFlight,
    pub charged: AtomicU64,
    pub crash_after: Option<u64>,
}

impl<DB: Database> Payments<DB> {
    /// Charges an order. An error triggers a retry.
    ///
    /// The idempotency store filters duplicates. If the process crashes between the commit below
    /// and the store's update, the order is redelivered and the payment's primary key catches it.
    pub async fn charge(&self, message: Message<Order>) -> Result<(), HandlerError> {
        let order = message.payload();
        match order.trouble {
            Some(Trouble::FailsTwice) if message.attempt() <= 2 => {
                return Err("the bank is unavailable".into());
            }
            Some(Trouble::AlwaysFails) => {
                return Err("the card is blocked".into());
            }
            _ => {}
        }

        let mut transaction = self.pool.begin().await?;
        if database::insert_payment::<DB>(&mut transaction, order).await? {
            database::charge_account::<DB>(&mut transaction, order).await?;
        }
        transaction.commit().await?;

        let charged = 1 + self.charged.fetch_add(1, Ordering::Relaxed);
        if self.crash_after == Some(charged) {
            eprintln!("crashing after {charged} orders; run again to finish");
            std::process::abort();
        }
        self.in_flight.handled(&order.id);
        if charged.is_multiple_of(PROGRESS_INTERVAL) {
            eprintln!("charged {charged} orders");
        }
        Ok(())
    }

    /// Records a dead-lettered or parked order and the reason.
    pub async fn record_failure(&self, message: Message<Bytes>) -> Result<(), HandlerError> {
        let parked = message.queue().ends_with(".parked");
        let reason = message.envelope().error().unwrap_or("no reason given");
        let order = message.id().trim_start_matches(EVENT_ID_PREFIX);
        let mut connection = self.pool.acquire().await?;
        database::insert_failure::<DB>(&mut connection, order, parked, reason).await?;
        self.in_flight.failed(order);
        Ok(())
    }
}
