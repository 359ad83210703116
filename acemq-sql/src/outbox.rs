//! The outbox table and the API for adding records.

mod claim;
mod operations;
mod store;

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use acemq::{Error, ErrorKind, OutboxRecord, OutboxSignal, Result};
use sqlx::Pool;
use tokio::sync::Mutex;

use self::claim::LastKey;
pub use self::operations::RecordState;
use crate::{
    database::{Dialect, DialectOf, OutboxOptions, OutboxSql, SqlDatabase},
    failure::failed,
    insert::Insert,
    name::HolderName,
    statement::{Planned, Statement},
    store_table::{StoreSql, StoreTable},
    table::{self, Layout, Shape, Table},
    transaction::OpenTransaction,
};

/// How often a relay that stands by asks whether the lock of the active one is free.
pub(crate) const ASK: Duration = Duration::from_millis(250);

/// A transactional outbox in the application's database.
///
/// [`add`](Self::add) inserts a record in your transaction, so both commit or roll back together.
/// The relay uses the pool. The table can be one that AceMQ for Ruby created through Rails. Its
/// columns are validated on first use, and an incompatible table is rejected.
///
/// Cheap to clone. Clones share the pool and the relay's wake-up signal, but claim under different
/// names.
///
/// ```
/// # #[cfg(feature = "sqlite")]
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use acemq::{Envelope, OutboxRecord, OutboxStore};
/// use acemq_sql::SqliteOutbox;
///
/// # let pool = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1).connect("sqlite::memory:").await?;
/// let outbox = SqliteOutbox::new(pool.clone());
/// outbox.create_table_if_absent().await?;     // in production, a migration does this
///
/// let envelope = Envelope::new("order.placed");
/// let record = OutboxRecord::new("orders", "order.placed", "text/plain", "o-1", &envelope)?;
/// let mut transaction = pool.begin().await?;
/// // … the application's own writes …
/// outbox.add(&mut transaction, &record).await?;
/// transaction.commit().await?;
/// outbox.wake();                              // optional: the relay also polls
/// assert_eq!(outbox.pending_count().await?, 1);
/// # Ok(()) }
/// # #[cfg(not(feature = "sqlite"))] fn main() {}
/// ```
pub struct SqlOutbox<DB: SqlDatabase> {
    table: StoreTable<DB, OutboxSql>,
    name: HolderName,
    signal: OutboxSignal,
    last_key: LastKey,
    /// Whose guard the one active relay has, on a database that only this process can see.
    alone: Arc<Mutex<()>>,
}

/// The `INSERT` for one record, for a database client other than `sqlx`. All values are text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordStatement {
    /// The SQL, with placeholders `$1`, `$2`, … (`?` on MariaDB).
    pub sql: String,
    /// The values in the placeholders' order.
    pub values: Vec<String>,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Creates an outbox on the table `acemq_outbox`. The relay uses `pool`; records are added in
    /// the caller's transaction.
    #[must_use]
    pub fn new(pool: Pool<DB>) -> Self {
        Self {
            table: StoreTable::new(pool),
            name: HolderName::new(),
            signal: OutboxSignal::new(),
            last_key: LastKey::default(),
            alone: Arc::default(),
        }
    }

    /// Sets the table name, used verbatim. Default `acemq_outbox`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] unless `name` is a plain identifier of at most 50 characters.
    pub fn table(mut self, name: &str) -> Result<Self> {
        self.table.set_name(name)?;
        Ok(self)
    }

    /// Sets the database schema (the database on MariaDB, an attached database on SQLite). Defaults
    /// to the connection's.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] unless `name` is a plain identifier of at most 50 characters.
    pub fn schema(mut self, name: &str) -> Result<Self> {
        self.table.set_schema(name)?;
        Ok(self)
    }

    /// Sets the number of failed attempts after which a record is stuck. Default 10, at least 1.
    ///
    /// Set it before creating the table: an index uses this number to exclude exhausted records.
    #[must_use]
    pub fn max_attempts(self, max_attempts: u32) -> Self {
        self.with(|options| options.max_attempts = max_attempts.max(1))
    }

    /// Adds an index on exchange and routing key to the table definition, for
    /// [`PerKey`](acemq::RelayOrder::PerKey) relays. Off by default, because it slightly slows
    /// inserts and marking.
    ///
    /// With the index, a claim's cost is independent of the backlog, even behind a blocked key.
    /// Without it, every claim scans the backlog.
    #[must_use]
    pub fn indexed_by_key(self) -> Self {
        self.with(|options| options.indexed_by_key = true)
    }

    pub(crate) fn with(mut self, choose: impl FnOnce(&mut OutboxOptions)) -> Self {
        self.table.choose(choose);
        self
    }

    /// Adds a record in a sqlx transaction or a [`HandlerTransaction`](crate::HandlerTransaction).
    /// It is published only if the transaction commits. A duplicate id is ignored and leaves the
    /// transaction usable.
    ///
    /// Passing a pool or a plain connection does not compile:
    ///
    /// ```compile_fail,E0277
    /// # use acemq_sql::SqliteOutbox;
    /// # async fn example(outbox: SqliteOutbox, mut pool: sqlx::SqlitePool, record: acemq::OutboxRecord) {
    /// // promise: OB-2
    /// outbox.add(&mut pool, &record).await.unwrap();
    /// # }
    /// ```
    ///
    /// ```compile_fail,E0277
    /// # use acemq_sql::SqliteOutbox;
    /// # async fn example(outbox: SqliteOutbox, connection: &mut sqlx::SqliteConnection, record: acemq::OutboxRecord) {
    /// // promise: OB-2
    /// outbox.add(connection, &record).await.unwrap();
    /// # }
    /// ```
    ///
    /// # Errors
    /// - [`ErrorKind::Store`] if the database fails. Roll back: PostgreSQL has aborted the
    ///   transaction, and MariaDB may have rolled it back.
    /// - [`ErrorKind::NotFound`] if the table is missing.
    /// - [`ErrorKind::Config`] if the table is incompatible, or its collation makes the id collide
    ///   with a different one.
    /// - [`ErrorKind::TooLarge`] if the record exceeds a column or database limit. The transaction
    ///   is unchanged.
    ///
    /// # Cancel safety
    /// If the future is dropped, the record may have been added. Roll back, or add it again.
    pub async fn add(
        &self,
        transaction: &mut impl OpenTransaction<DB>,
        record: &OutboxRecord,
    ) -> Result<()> {
        self.insert(transaction.connection(), std::slice::from_ref(record)).await
    }

    /// Like [`add`](Self::add) for several records, using multi-row inserts.
    ///
    /// # Errors
    /// See [`add`](Self::add). If any record is too large, none is added.
    pub async fn add_all(
        &self,
        transaction: &mut impl OpenTransaction<DB>,
        records: &[OutboxRecord],
    ) -> Result<()> {
        self.insert(transaction.connection(), records).await
    }

    /// Adds a record in a transaction that was opened manually, for example with `BEGIN`. Queries
    /// the database to verify that one is open.
    ///
    /// # Errors
    /// [`ErrorKind::Unsupported`] if no transaction is open. Otherwise see [`add`](Self::add).
    pub async fn add_on_connection(
        &self,
        connection: &mut DB::Connection,
        record: &OutboxRecord,
    ) -> Result<()> {
        let open =
            DialectOf::<DB>::in_transaction(&mut *connection).await.map_err(failed(|| {
                format!("add record {} to the outbox: check for an open transaction", record.id())
            }))?;
        if !open {
            return Err(Error::new(
                ErrorKind::Unsupported,
                format!(
                    "add record {} to the outbox: the connection has no open transaction, so the \
                     record would commit by itself; begin one first",
                    record.id()
                ),
            ));
        }
        self.insert(connection, std::slice::from_ref(record)).await
    }

    /// Returns a record's `INSERT` for Diesel or another client to run in your transaction, and
    /// tells the relay to expect the record.
    ///
    /// Call this before opening the transaction. The first call validates the table on a pooled
    /// connection, and times out if the transaction holds the only one.
    ///
    /// # Errors
    /// See [`add`](Self::add).
    pub async fn statement(&self, record: &OutboxRecord) -> Result<RecordStatement> {
        let sql = match self.table.looked_at() {
            Some(sql) => sql,
            None => self.table.prepared("inspect the table").await?.1,
        };
        let (sql, values) = sql.insert.one::<DB>(record)?;
        self.signal.arm(record.id());
        Ok(RecordStatement {
            sql: DialectOf::<DB>::placeholders(&sql).into_owned(),
            values: values.into(),
        })
    }

    /// Makes the relay poll immediately; call it after a commit. This is optional: the relay also
    /// polls with a short exponential backoff after each [`add`](Self::add).
    pub fn wake(&self) {
        self.signal.wake();
    }

    /// Returns the SQL that creates the table and its indexes, for a migration.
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

    pub(crate) async fn insert(
        &self,
        connection: &mut DB::Connection,
        records: &[OutboxRecord],
    ) -> Result<()> {
        let sql = self.table.sql_to_write_first(&mut *connection).await?;
        let inserted = self.insert_with(&sql.insert, &mut *connection, records).await;
        // What the table's shape says comes before what the insert made of it.
        self.table.sql(connection).await?;
        inserted?;
        for record in records {
            self.signal.arm(record.id());
        }
        Ok(())
    }

    async fn insert_with(
        &self,
        insert: &Insert,
        connection: &mut DB::Connection,
        records: &[OutboxRecord],
    ) -> Result<()> {
        for (batch, statement) in insert.batches::<DB>(records)? {
            let doing = || match batch {
                [record] => self.table.doing(&format!("add record {}", record.id())),
                _ => self.table.doing(&format!("add {} records", batch.len())),
            };
            let statement = self.table.kept(statement, Planned::EachTime);
            DialectOf::<DB>::run(&mut *connection, statement).await.map_err(failed(doing))?;
            let Some(present) = &insert.present else { continue };
            let ids = batch.iter().map(|record| record.id().to_owned()).collect();
            let present = Statement::new(present).planned_each_time().list(ids);
            let rows =
                DialectOf::<DB>::fetch(&mut *connection, present).await.map_err(failed(doing))?;
            let present: BTreeSet<_> =
                rows.iter().filter_map(|row| DialectOf::<DB>::text(row, 0)).collect();
            if let Some(clash) = batch.iter().find(|record| !present.contains(record.id())) {
                return Err(self.clash(clash));
            }
        }
        Ok(())
    }

    fn clash(&self, record: &OutboxRecord) -> Error {
        let doing = self.table.doing(&format!("add record {}", record.id()));
        Error::new(
            ErrorKind::Config,
            format!(
                "{doing}: not added, because its id collides with another under the table's \
                 collation; give column id a binary collation such as utf8mb4_nopad_bin"
            ),
        )
    }
}

impl<DB: SqlDatabase> StoreSql<DB> for OutboxSql {
    const DEFAULT_TABLE: &'static str = "acemq_outbox";
    const CALLED: &'static str = "outbox";
    const SHAPE: Shape = table::OUTBOX;

    type Options = OutboxOptions;

    fn schema(table: &Table, options: &OutboxOptions) -> Vec<String> {
        DialectOf::<DB>::outbox_schema(table, options)
    }

    fn new(table: &Table, layout: &Layout, options: &OutboxOptions) -> Self {
        DialectOf::<DB>::outbox_sql(table, layout, options)
    }
}

impl Default for OutboxOptions {
    fn default() -> Self {
        Self { max_attempts: 10, indexed_by_key: false, notify: false }
    }
}

impl<DB: SqlDatabase> Clone for SqlOutbox<DB> {
    fn clone(&self) -> Self {
        Self {
            table: self.table.clone(),
            // Two relays on two clones are two relays.
            name: HolderName::new(),
            signal: self.signal.clone(),
            last_key: LastKey::default(),
            alone: Arc::clone(&self.alone),
        }
    }
}

impl<DB: SqlDatabase> fmt::Debug for SqlOutbox<DB> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table
            .debug("SqlOutbox", f)
            .field("max_attempts", &self.table.options().max_attempts)
            .field("name", &self.name.as_str())
            .finish_non_exhaustive()
    }
}
