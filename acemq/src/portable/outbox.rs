//! The outbox: its table, its settings and adding records.

mod age;
mod store;

use std::{fmt, slice};

use self::age::CaughtUp;
use super::{
    connection::{Connection, Value},
    database::Database,
    encoding,
    rehearsal::LONG_TEXT,
    schema::{Column, Schema},
    table::Table,
    transaction::Tx,
};
use crate::{
    error::{Error, ErrorKind, Result},
    outbox::{
        OutboxRecord, TransactionalOutbox,
        record::{MAX_ID, next_created_at},
        store::OutboxSignal,
    },
};

/// An AMQP short string in which every byte is escaped.
const NAME: Column = Column::Text(3 * 255);
const REASON_WIDTH: usize = 1_000;
const DEFAULT_ATTEMPTS: u32 = 10;

const SCHEMA: Schema = Schema {
    default_name: "acemq_portable_outbox",
    columns: &[
        // `pending`, `stuck` or `published`.
        ("state", Column::Text(16)),
        ("exchange_name", NAME),
        ("routing_key", NAME),
        ("content_type", NAME),
        // For a delayed record, its due time.
        ("created_at", Column::Integer),
        // The end of a lease or of a backoff. Only a pending record has it.
        ("available_at", Column::Integer),
        ("published_at", Column::Integer),
        ("token", Column::Text(64)),
        ("attempts", Column::Integer),
        ("last_error", Column::Text(REASON_WIDTH)),
        ("body_length", Column::Integer),
        ("headers", Column::LongText),
        ("body", Column::LongText),
    ],
    index: "state, created_at",
};

/// An outbox on any SQL database. See the [module](super) for an example.
///
/// It cannot keep order, so a record with an ordering key fails unless the relay's order is set to
/// [`Relaxed`](crate::outbox::RelayOrder::Relaxed). List, retry and discard stuck records through
/// [`OutboxStore`](crate::outbox::OutboxStore).
///
/// Before a relay's first claim, it tries its table with a throwaway row. It fails with
/// [`ErrorKind::Config`] if the client or the table would give wrong results.
#[must_use]
pub struct PortableOutbox<C> {
    table: Table<C>,
    max_attempts: u32,
    signal: OutboxSignal,
    caught_up: CaughtUp,
}

impl<C: Connection> PortableOutbox<C> {
    /// Creates an outbox in the table `acemq_portable_outbox`. It does not connect yet.
    pub fn new(database: Database<C>) -> Self {
        Self {
            table: Table::new(database, &SCHEMA),
            max_attempts: DEFAULT_ATTEMPTS,
            signal: OutboxSignal::new(),
            caught_up: CaughtUp::default(),
        }
    }

    /// Sets the table, as `TABLE` or `SCHEMA.TABLE`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] unless each part is a plain identifier of at most 50 characters.
    pub fn table(self, name: &str) -> Result<Self> {
        let table = self.table.named(name)?;
        Ok(Self { table, signal: OutboxSignal::new(), caught_up: CaughtUp::default(), ..self })
    }

    /// Sets the number of failed attempts after which a record is stuck. Default 10, at least 1.
    pub fn max_attempts(self, max_attempts: u32) -> Self {
        Self { max_attempts: max_attempts.max(1), ..self }
    }

    /// The statements that create the table and its index, for a migration.
    #[must_use]
    pub fn schema_statements(&self) -> Vec<String> {
        self.table.statements()
    }

    /// Creates the table unless it exists, and tries it. Replicas may call this concurrently.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the table cannot be created or would give wrong results, and
    /// [`ErrorKind::Store`] if the database is unavailable.
    ///
    /// # Cancellation
    /// On a database without transactional DDL, dropping the future can leave out the index.
    pub async fn create_table_if_absent(&self) -> Result<()> {
        self.table.create_if_absent().await
    }

    /// Adds `record`, so that it is published if `tx` commits. A repeated record is ignored. The
    /// transaction must be on this outbox's database.
    ///
    /// In a handler, any refusal by the database uses one of the message's attempts.
    ///
    /// # Errors
    /// - [`ErrorKind::Conflict`] if another message has its id.
    /// - [`ErrorKind::Store`] if a statement fails, as when a concurrent transaction adds the same id.
    /// - [`ErrorKind::Config`] if the table does not store the record whole.
    ///
    /// # Cancellation
    /// Dropping the future rolls the transaction back.
    pub async fn add(&self, tx: &mut Tx<C>, record: &OutboxRecord) -> Result<()> {
        let table = &self.table;
        let id = stored_id(record)?;
        // A failed insert would abort the caller's transaction, so this looks first.
        let select =
            format!("SELECT state, exchange_name, routing_key, headers FROM {table} WHERE id = ?");
        if let Some(row) = tx.query(&select, slice::from_ref(&id)).await?.pop() {
            let [state, exchange, routing_key, headers] =
                encoding::to_columns(row)?.map(|stored| encoding::to_string(&stored));
            record.check_repeat(&exchange, &routing_key, &headers)?;
            if record.due().is_some() && state == "published" {
                tracing::warn!(
                    id = record.id(),
                    "ignored a delayed record, because a record with its id has already fired"
                );
            }
            return Ok(());
        }

        let added_at = record.explicit_time().unwrap_or_else(next_created_at);
        let due = encoding::time(record.due().map_or(added_at, |due| due.time(added_at)));
        let body = encoding::text(record.body());
        // The rehearsal needs a second connection, and proves nothing about longer texts.
        let is_proven = table.is_checked() && body.len() <= LONG_TEXT;
        let expected = (!is_proven).then(|| [due.to_string(), body.clone()]);
        let insert = format!(
            "INSERT INTO {table} (state, attempts, id, exchange_name, routing_key, content_type, \
             created_at, available_at, body_length, headers, body) \
             VALUES ('pending', 0, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
        );
        let values = [
            id.clone(),
            encoding::text(record.exchange()).into(),
            encoding::text(record.routing_key()).into(),
            encoding::text(record.content_type()).into(),
            due.into(),
            due.into(),
            i64::try_from(body.len()).unwrap_or(i64::MAX).into(),
            encoding::text(record.headers_json()).into(),
            body.into(),
        ];
        tx.execute(&insert, &values).await?;
        if let Some(expected) = expected {
            self.read_back(tx, id, expected).await?;
        }
        if record.due().is_none() {
            self.signal.arm(record.id());
        }
        Ok(())
    }

    async fn read_back(&self, tx: &mut Tx<C>, id: Value, expected: [String; 2]) -> Result<()> {
        let table = &self.table;
        let select = format!("SELECT created_at, body FROM {table} WHERE id = ?");
        if tx.query(&select, &[id]).await? == [expected] {
            return Ok(());
        }
        let text = format!(
            "cannot add a record to table {table}: it reads back changed; check the type of `body`, \
             and that the client binds 64-bit integers"
        );
        tx.abort(&text);
        Err(Error::new(ErrorKind::Config, text))
    }
}

/// A longer id could be hashed, and then not be published. Only `from_stored` accepts one.
fn stored_id(record: &OutboxRecord) -> Result<Value> {
    let id = record.id();
    if id.len() > MAX_ID {
        let text = format!("cannot add record {id}: its id is longer than {MAX_ID} bytes");
        return Err(Error::new(ErrorKind::TooLarge, text));
    }
    Ok(encoding::key(id).into())
}

impl<C: Connection> TransactionalOutbox<Tx<C>> for PortableOutbox<C> {
    async fn add_in(&self, tx: &mut Tx<C>, record: &OutboxRecord) -> Result<()> {
        self.add(tx, record).await
    }
}

impl<C> Clone for PortableOutbox<C> {
    fn clone(&self) -> Self {
        Self {
            table: self.table.clone(),
            signal: self.signal.clone(),
            caught_up: self.caught_up.clone(),
            ..*self
        }
    }
}

impl<C> fmt::Debug for PortableOutbox<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PortableOutbox")
            .field("table", &self.table.to_string())
            .field("max_attempts", &self.max_attempts)
            .finish_non_exhaustive()
    }
}
