//! The idempotency table.
//!
//! A key's state is read from its row, never from a driver error. A claim inserts the row if
//! absent, otherwise reads it, and takes it over only if it has expired.

mod batch;
mod counts;
mod transactional;

use std::{fmt, sync::Arc, time::Duration};

use acemq::{Claim, Error, ErrorKind, IdempotencyStore, Lease, Result};
use sqlx::Pool;

pub use self::counts::IdempotencyCounts;
use crate::{
    database::{Dialect, DialectOf, IdempotencySql, SqlDatabase},
    failure::failed,
    name::HolderName,
    session::Session,
    statement::Statement,
    store_table::{StoreSql, StoreTable},
    table::{self, Layout, Shape, Table},
    time::micros,
    transaction::Turn,
};

const DEFAULT_LEASE: Duration = Duration::from_secs(5 * 60);
const DEFAULT_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// A lease or retention of nothing would let everybody own everything.
const SHORTEST: Duration = Duration::from_millis(1);
/// The longest key in bytes; the column is that wide.
const MAX_KEY: usize = 255;
/// How often a claim is tried while others claim and release the key under its hands.
const TRIES: usize = 3;
const CONFIRMED: &str = "CONFIRMED";

/// An idempotency store in the application's database. Cheap to clone.
///
/// Pass it to [`idempotent`](acemq::ConsumerBuilder::idempotent) for deduplication, or to
/// [`start_in_transaction`](acemq::ConsumerBuilder::start_in_transaction) if the handler writes to
/// the same database.
///
/// By default the lease is 5 minutes and the retention 24 hours, by the database's clock. Claiming
/// a new key, or a batch of them, takes one statement. Expired rows stay until you call
/// [`purge_expired`](IdempotencyStore::purge_expired).
///
/// ```
/// # #[cfg(feature = "sqlite")]
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use acemq::{Claim, IdempotencyStore};
/// use acemq_sql::SqliteIdempotency;
///
/// # let pool = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
/// let store = SqliteIdempotency::new(pool);
/// store.create_table_if_absent().await?;      // in production, a migration does this
///
/// let Claim::Owned(lease) = store.try_claim("order-1").await? else { panic!("a new key") };
/// store.confirm(&lease).await?;
/// assert_eq!(store.try_claim("order-1").await?, Claim::AlreadyConfirmed);
/// # Ok(()) }
/// # #[cfg(not(feature = "sqlite"))] fn main() {}
/// ```
pub struct SqlIdempotency<DB: SqlDatabase> {
    table: StoreTable<DB, IdempotencySql>,
    lease: Duration,
    retention: Duration,
    name: HolderName,
    /// Where only one transaction at a time can write: who is next, in order and without polling.
    turn: Turn,
    handler_timeout: Option<Duration>,
}

impl<DB: SqlDatabase> SqlIdempotency<DB> {
    /// Creates a store on the table `acemq_idempotency`.
    #[must_use]
    pub fn new(pool: Pool<DB>) -> Self {
        Self {
            table: StoreTable::new(pool),
            lease: DEFAULT_LEASE,
            retention: DEFAULT_RETENTION,
            name: HolderName::new(),
            turn: Turn::of::<DB>(),
            handler_timeout: None,
        }
    }

    /// Sets the table name, used verbatim. Default `acemq_idempotency`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] unless `name` is a plain identifier of at most 50 characters.
    pub fn table(mut self, name: &str) -> Result<Self> {
        self.table.set_name(name)?;
        Ok(self)
    }

    /// Sets the database schema (the database on MySQL and MariaDB, an attached database on
    /// SQLite). Defaults to the connection's.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] unless `name` is a plain identifier of at most 50 characters.
    pub fn schema(mut self, name: &str) -> Result<Self> {
        self.table.set_schema(name)?;
        Ok(self)
    }

    /// Sets how long a claim lasts before another consumer may take it over. Default 5 minutes; at
    /// least 1 ms, at most the retention.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease.max(SHORTEST);
        self
    }

    /// Sets how long confirmed keys are kept. Default 24 hours; at least 1 ms, at most 100 years.
    #[must_use]
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention = retention.max(SHORTEST);
        self
    }

    /// Returns the SQL that creates the table and its index, for a migration.
    #[must_use]
    pub fn schema_statements(&self) -> Vec<String> {
        self.table.schema_statements()
    }

    /// Creates the table if it does not exist, for development and tests.
    ///
    /// # Errors
    /// - [`ErrorKind::Refused`] if the database user lacks permission.
    /// - [`ErrorKind::NotFound`] if the database schema is missing.
    /// - [`ErrorKind::Config`] if an existing table is incompatible.
    /// - [`ErrorKind::Store`] if the database fails.
    pub async fn create_table_if_absent(&self) -> Result<()> {
        self.table.create_if_absent().await
    }

    /// Like [`purge_expired`](IdempotencyStore::purge_expired), but calls `progress` with the
    /// running total after each batch of up to 1,000 rows.
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error.
    ///
    /// # Cancellation
    /// Completed batches stay committed if the future is dropped. Call again to finish.
    pub async fn purge_expired_with(&self, progress: impl FnMut(u64) + Send) -> Result<u64> {
        self.table.purge("purge expired keys", |sql| Some(&sql.purge), None, progress).await
    }

    fn held_for(&self) -> Duration {
        self.lease.min(self.retention)
    }

    fn warn_of_taking_over(&self, key: &str) {
        tracing::warn!(
            key,
            table = %self.table.table(),
            "took over an expired claim: its consumer crashed or outlasted the lease"
        );
    }

    /// What the row says: nothing, its state, and whether that has expired.
    async fn look(
        &self,
        session: &mut Session<DB>,
        sql: &IdempotencySql,
        key: &str,
    ) -> Result<Option<(bool, bool)>> {
        let rows = session
            .fetch(self.table.statement(&sql.look).text(key))
            .await
            .map_err(failed(|| self.table.doing(&format!("look up key {key:?}"))))?;
        let Some(row) = rows.first() else { return Ok(None) };
        let confirmed = DialectOf::<DB>::text(row, 0).as_deref() == Some(CONFIRMED);
        Ok(Some((confirmed, DialectOf::<DB>::integer(row, 1) == Some(1))))
    }
}

impl<DB: SqlDatabase> IdempotencyStore for SqlIdempotency<DB> {
    async fn claim(&self, key: &str) -> Result<bool> {
        Ok(matches!(self.try_claim(key).await?, Claim::Owned(_)))
    }

    async fn is_confirmed(&self, key: &str) -> Result<bool> {
        check_key(key)?;
        let (mut session, sql) = self.table.prepared("look up a key").await?;
        Ok(self.look(&mut session, &sql, key).await? == Some((true, false)))
    }

    async fn confirm(&self, lease: &Lease) -> Result<()> {
        check_key(lease.key())?;
        let (mut session, sql) = self.table.prepared("confirm a key").await?;
        let confirm =
            self.table.statement(&sql.confirm).text(lease.key()).integer(micros(self.retention));
        session
            .run(confirm)
            .await
            .map_err(failed(|| self.table.doing(&format!("confirm key {:?}", lease.key()))))?;
        Ok(())
    }

    async fn confirm_batch(&self, leases: &[Lease]) -> Result<()> {
        if leases.is_empty() {
            return Ok(());
        }
        for lease in leases {
            check_key(lease.key())?;
        }
        let (mut session, sql) = self.table.prepared("confirm keys").await?;
        let keys = leases.iter().map(|lease| lease.key().to_owned()).collect();
        let confirm = Statement::new(&sql.confirm_batch).in_one_piece();
        let confirmed = session
            .run(confirm.list(keys).integer(micros(self.retention)))
            .await
            .map_err(failed(|| {
                self.table.doing(&match leases {
                    [lease] => format!("confirm key {:?}", lease.key()),
                    _ => format!("confirm {} keys", leases.len()),
                })
            }))?;
        drop(session);
        if confirmed != leases.len() as u64 {
            // Some of their rows were purged meanwhile: those have to be made again.
            for lease in leases {
                self.confirm(lease).await?;
            }
        }
        Ok(())
    }

    async fn release(&self, lease: &Lease) -> Result<()> {
        let (mut session, sql) = self.table.prepared("release a key").await?;
        let release = self.table.statement(&sql.release).text(lease.key()).text(lease.token());
        session
            .run(release)
            .await
            .map_err(failed(|| self.table.doing(&format!("release key {:?}", lease.key()))))?;
        Ok(())
    }

    async fn try_claim(&self, key: &str) -> Result<Claim> {
        check_key(key)?;
        let doing = || self.table.doing(&format!("claim key {key:?}"));
        let (mut session, sql) = self.table.prepared("claim a key").await?;
        let token = self.name.token();
        let with_values = |sql: &Arc<str>| {
            let statement = self.table.statement(sql).text(key).text(token.as_str());
            statement.integer(micros(self.held_for()))
        };
        for _ in 0..TRIES {
            let inserted = session.fetch(with_values(&sql.insert)).await;
            if !inserted.map_err(failed(doing))?.is_empty() {
                return Ok(Claim::Owned(Lease::new(key, token)));
            }
            let Some((confirmed, expired)) = self.look(&mut session, &sql, key).await? else {
                continue;
            };
            if !expired {
                return Ok(if confirmed { Claim::AlreadyConfirmed } else { Claim::InProgress });
            }
            let taken = session.run(with_values(&sql.take_over)).await;
            if taken.map_err(failed(doing))? == 1 {
                if !confirmed {
                    self.warn_of_taking_over(key);
                }
                return Ok(Claim::Owned(Lease::new(key, token)));
            }
        }
        // Others claim and release it all the time: whoever has it now is at work.
        Ok(Claim::InProgress)
    }

    async fn try_claim_batch(&self, keys: &[&str]) -> Result<Vec<Option<Claim>>> {
        self.claim_leases(keys).await
    }

    async fn renew(&self, lease: &Lease) -> Result<bool> {
        let (mut session, sql) = self.table.prepared("renew a claim").await?;
        let renew = self.table.statement(&sql.renew).text(lease.key()).text(lease.token());
        let renewed =
            session.run(renew.integer(micros(self.held_for()))).await.map_err(failed(|| {
                self.table.doing(&format!("renew the claim on key {:?}", lease.key()))
            }))?;
        Ok(renewed == 1)
    }

    async fn check(&self) -> Result<()> {
        self.table.prepared("inspect the table").await.map(drop)
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.held_for())
    }

    fn retention(&self) -> Option<Duration> {
        Some(self.retention)
    }

    async fn purge_expired(&self) -> Result<u64> {
        self.purge_expired_with(drop).await
    }

    async fn size(&self) -> Result<u64> {
        let (mut session, sql) = self.table.prepared("count the keys").await?;
        let rows = session
            .fetch(self.table.statement(&sql.size))
            .await
            .map_err(failed(|| self.table.doing("count the keys")))?;
        Ok(rows
            .first()
            .and_then(|row| DialectOf::<DB>::integer(row, 0))
            .unwrap_or_default()
            .unsigned_abs())
    }
}

impl<DB: SqlDatabase> StoreSql<DB> for IdempotencySql {
    const DEFAULT_TABLE: &'static str = "acemq_idempotency";
    const CALLED: &'static str = "idempotency table";

    type Options = ();

    fn shape(layout: &mut Layout) -> &'static Shape {
        if let Some(language) = counts::Variant::of(layout).language {
            layout.faults.push(format!("acemq can only count the keys of AceMQ for {language}"));
        }
        &table::IDEMPOTENCY
    }

    fn schema(table: &Table, (): &()) -> Vec<String> {
        DialectOf::<DB>::idempotency_schema(table)
    }

    fn new(table: &Table, layout: &Layout, (): &()) -> Self {
        DialectOf::<DB>::idempotency_sql(table, layout)
    }
}

impl<DB: SqlDatabase> Clone for SqlIdempotency<DB> {
    fn clone(&self) -> Self {
        Self {
            table: self.table.clone(),
            lease: self.lease,
            retention: self.retention,
            name: self.name.clone(),
            turn: self.turn.clone(),
            handler_timeout: self.handler_timeout,
        }
    }
}

impl<DB: SqlDatabase> fmt::Debug for SqlIdempotency<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table
            .debug("SqlIdempotency", f)
            .field("lease", &self.held_for())
            .field("retention", &self.retention)
            .finish_non_exhaustive()
    }
}

fn check_key(key: &str) -> Result<()> {
    let (kind, fault) = if key.is_empty() {
        (ErrorKind::Config, "it is empty; give every message an id".to_owned())
    } else if key.len() > MAX_KEY {
        let fault = format!(
            "it is {} bytes, over the limit of {MAX_KEY}; use a shorter key or a hash of it",
            key.len()
        );
        (ErrorKind::TooLarge, fault)
    } else if key.contains('\0') {
        (
            ErrorKind::Encode,
            "it contains U+0000, which SQL text cannot store; use a hash of it".to_owned(),
        )
    } else {
        return Ok(());
    };
    Err(Error::new(kind, format!("invalid idempotency key: {fault}")))
}
