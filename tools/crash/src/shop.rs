//! The rest of a chaos run's order system: its tables and the handlers' effects.

pub(crate) mod order_kind;
pub(crate) mod payment;
pub(crate) mod routes;

use std::{
    iter,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use acemq::RetryPolicy;
use acemq_sql::{HandlerTransaction, PostgresIdempotency, PostgresOutbox, PostgresSagaStore};
use anyhow::Result;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use sqlx::{PgExecutor, PgPool, Postgres, postgres::PgPoolOptions};

use crate::{
    ledger::Moment,
    role::{CrashPoint, Fuse},
};

/// The delay of a reminder, which takes more than one scheduler hop.
pub(crate) const REMIND_AFTER: Duration = Duration::from_secs(3);
/// No outage may use up the attempts of a message or a step.
pub(crate) const ATTEMPTS: u32 = 1_000;
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The journal has no unique key, so a duplicated effect has two rows.
const TABLES: &str = "
    CREATE TABLE journal (
        position BIGSERIAL, order_id TEXT NOT NULL, effect TEXT NOT NULL, number BIGINT NOT NULL,
        moment BIGINT NOT NULL, shifted BOOLEAN NOT NULL);
    CREATE TABLE customers (name TEXT PRIMARY KEY, postings BIGINT NOT NULL)";

pub(crate) type Transaction = HandlerTransaction<Postgres>;

/// A handler's effect on an order, recorded as a journal row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Effect {
    Charged,
    /// Its number is the posting's sequence number for the customer.
    Posted,
    Reserved,
    Captured,
    Released,
    Picked,
    Shipped,
    /// The broker has confirmed its reminder.
    Scheduled,
    /// Its number is the due time.
    Reminded,
    Inspected,
    Dispatched,
}

/// A message with an order and the number to record with its effect.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Numbered {
    pub(crate) order: String,
    pub(crate) number: i64,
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
            .max_connections(4)
            .acquire_timeout(Duration::from_secs(10))
            .connect_lazy(url)?;
        let outbox = PostgresOutbox::new(pool.clone()).indexed_by_key();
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
            .bind(format!("{effect:?}"))
            .bind(number)
            .bind(now.0.cast_signed())
            .bind(skew > Duration::from_secs(60))
            .execute(on)
            .await
            .map(drop)
    }

    /// A transactional handler that only records `effect`.
    pub(crate) async fn apply(
        self,
        effect: Effect,
        to: Numbered,
        mut transaction: Transaction,
    ) -> Result<Transaction, acemq::HandlerError> {
        self.record(&mut *transaction, &to.order, effect, to.number).await?;
        Ok(transaction)
    }
}

pub(crate) fn retry_policy() -> RetryPolicy {
    RetryPolicy::fixed(ATTEMPTS, RETRY_AFTER)
}
