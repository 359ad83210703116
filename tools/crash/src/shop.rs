//! The rest of a chaos run's order system: its tables and the handlers' effects.

pub(crate) mod events;
pub(crate) mod order_kind;
pub(crate) mod payment;
pub(crate) mod routes;

use std::{
    iter,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use acemq::RetryPolicy;
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSagaStore};
use anyhow::Result;
use clap::ValueEnum;
use sqlx::{PgExecutor, PgPool, postgres::PgPoolOptions};

use crate::{
    ledger::Moment,
    role::{CrashPoint, Fuse},
};

/// The delay of a reminder, which takes more than one scheduler hop.
pub(crate) const REMIND_AFTER: Duration = Duration::from_secs(3);
/// No outage may use up the attempts of a message or a step.
pub(crate) const ATTEMPTS: u32 = 1_000;
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The number of an effect whose `notify` was in time, or whose `cancel` was accepted.
pub(crate) const IN_TIME: i64 = 1;
pub(crate) const TOO_LATE: i64 = 0;

/// The journal has no unique key, so a duplicated effect has two rows.
const TABLES: &str = "
    CREATE TABLE journal (
        position BIGSERIAL, order_id TEXT NOT NULL, effect TEXT NOT NULL, number BIGINT NOT NULL,
        moment BIGINT NOT NULL, shifted BOOLEAN NOT NULL);
    CREATE INDEX ON journal (order_id);
    CREATE TABLE customers (name TEXT PRIMARY KEY, postings BIGINT NOT NULL)";

/// A handler's effect on an order, recorded as a journal row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Effect {
    Charged,
    /// Its number is the posting's sequence number for the customer.
    Posted,
    Reserved,
    Released,
    Booked,
    Unbooked,
    Authorized,
    Voided,
    /// Its number is [`IN_TIME`] or [`TOO_LATE`].
    Approved,
    /// The saga's check has found the approval.
    ApprovalSeen,
    /// Its number is [`IN_TIME`] or [`TOO_LATE`].
    Reviewed,
    ReviewSeen,
    /// The wait for the review has timed out.
    ReviewWaived,
    /// The saga's pivot.
    Captured,
    /// Its number is the attempt that the bank refused.
    CaptureRefused,
    Invoiced,
    /// The saga's failure hook, with the cause `Refused`.
    MarkedRefused,
    /// The same, with the cause `Cancelled`.
    MarkedCancelled,
    /// Its number is [`IN_TIME`] or [`TOO_LATE`].
    Cancelled,
    Picked,
    Packed,
    Shipped,
    /// The broker has confirmed its reminder.
    Scheduled,
    /// Its number is the due time.
    Reminded,
    Inspected,
    Dispatched,
}

impl Effect {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

#[derive(Clone)]
pub(crate) struct Shop {
    pub(crate) pool: PgPool,
    pub(crate) outbox: PostgresOutbox,
    /// One table serves the consumers of all queues, which see the same ids.
    pub(crate) idempotency: PostgresIdempotency,
    sagas: PostgresSagaStore,
    lease: Duration,
    fuse: Option<Arc<Fuse>>,
}

impl Shop {
    /// Creates a lazy pool without connecting.
    pub(crate) fn open(url: &str, lease: Duration, fuse: Option<Arc<Fuse>>) -> Result<Self> {
        let pool = PgPoolOptions::new()
            .max_connections(8)
            .acquire_timeout(Duration::from_secs(10))
            .connect_lazy(url)?;
        let outbox = PostgresOutbox::new(pool.clone());
        Ok(Self {
            idempotency: PostgresIdempotency::new(pool.clone()).lease(lease),
            sagas: PostgresSagaStore::new(pool.clone()).outbox(outbox.clone()),
            pool,
            outbox,
            lease,
            fuse,
        })
    }

    pub(crate) async fn create(&self) -> Result<()> {
        sqlx::raw_sql(TABLES).execute(&self.pool).await?;
        self.outbox.create_table_if_absent().await?;
        self.idempotency.create_table_if_absent().await?;
        Ok(self.sagas.create_table_if_absent().await?)
    }

    /// Adds a row to the journal.
    pub(crate) async fn record(
        &self,
        on: impl PgExecutor<'_>,
        order: &str,
        effect: Effect,
        number: i64,
    ) -> sqlx::Result<()> {
        if let Some(fuse) = &self.fuse {
            fuse.reached(CrashPoint::InHandler, iter::once(order));
        }
        let now = Moment::now();
        let skew = UNIX_EPOCH.elapsed().unwrap_or_default().abs_diff(now.since(Moment(0)));
        sqlx::query("INSERT INTO journal VALUES (DEFAULT, $1, $2, $3, $4, $5)")
            .bind(order)
            .bind(effect.name())
            .bind(number)
            .bind(now.0.cast_signed())
            .bind(skew > Duration::from_secs(60))
            .execute(on)
            .await
            .map(drop)
    }
}

pub(crate) fn retry_policy() -> RetryPolicy {
    RetryPolicy::fixed(ATTEMPTS, RETRY_AFTER)
}
