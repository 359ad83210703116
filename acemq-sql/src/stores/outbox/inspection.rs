//! Describes an outbox table to its operator.

use acemq::{Error, ErrorKind, Result, outbox::RelayOrder};

use super::SqlOutbox;
use crate::database::{DialectOf, Relaying, SqlDatabase};

/// The result of [`SqlOutbox::inspect`].
///
/// # The outboxes of other AceMQ libraries
///
/// acemq can relay the tables of Java, .NET, Go and Python, but not in order. A row with the header
/// `x-acemq-ordering-key` therefore fails, unless you set the relay's order to `RelayOrder::Relaxed`.
///
/// - Java and .NET store no content type or origin. Their payloads are published as `application/json`,
///   with `created_at` as the first-seen time.
/// - .NET stores no publish time, so a purge goes by `created_at`. The status counts a record in backoff
///   as claimed.
/// - Go and Python delete published rows, so the relay needs the `DELETE` privilege. Their tables have
///   no leases, so one acemq relay works while any others wait, and it keeps its progress in memory. The
///   status therefore counts records in flight as waiting, and a restart retries failing records at
///   once.
///
/// On PostgreSQL, .NET's columns hold local time. acemq uses the `timezone` that is set on the relay's
/// user, or else on the database. Without either, it guesses the one in the server's configuration files
/// if its user may read them, and otherwise `log_timezone`.
///
/// On SQLite, Ruby's own SQL stores write a `T` between date and time where acemq writes a space, and
/// SQLite compares times as text. On a shared table, Ruby would publish delayed records early and treat
/// live claims as expired, and acemq could hold Ruby's records until midnight.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutboxInspection {
    /// `Java`, `Go`, `Python` or `.NET` for that AceMQ library's table, or `None` for the table
    /// that acemq shares with Ruby.
    pub language: Option<&'static str>,
    /// Whether the table records when a record was published.
    pub has_publish_times: bool,
    /// Problems that do not prevent its use, each with its fix. A relay also logs them.
    pub warnings: Vec<String>,
}

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Validates and describes the table. Pass a relay's order to check what that relay needs too.
    ///
    /// ```
    /// # use acemq_sql::{SqlDatabase, SqlOutbox};
    /// # async fn example(outbox: SqlOutbox<impl SqlDatabase>) -> acemq::Result<()> {
    /// let table = outbox.inspect(Some(acemq::outbox::RelayOrder::PerOrderingKey)).await?;
    /// assert!(table.warnings.is_empty(), "{:?}", table.warnings);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails if the table is missing or incompatible, or on a database error. For a relay,
    /// [`ErrorKind::Config`] if `notify` is enabled behind a pooler in
    /// transaction mode, and [`ErrorKind::Unsupported`] if the table cannot be relayed in that order.
    pub async fn inspect(&self, relay: Option<RelayOrder>) -> Result<OutboxInspection> {
        let sql = self.table.prepared("inspect the table").await?.1;
        if let (Some(RelayOrder::PerOrderingKey), Some(fault)) = (relay, sql.ordering_key_fault()) {
            let text = format!("{}: {fault}", self.table.context("relay records"));
            return Err(Error::new(ErrorKind::Unsupported, text));
        }
        if relay.is_some() && self.table.options().notify {
            DialectOf::<DB>::check_listening(self.table.pool(), self.table.table()).await?;
        }
        let mut warnings = sql.warnings(self.stamps.table(), relay);
        if sql.has_stamps {
            match self.check_keys_table().await {
                Err(error) if error.kind() == ErrorKind::Config => warnings.push(error.to_string()),
                checked => checked?,
            }
        }
        Ok(OutboxInspection {
            language: sql.variant.language,
            has_publish_times: sql.last_published.is_some(),
            warnings,
        })
    }

    /// Validates the table of ordering keys.
    ///
    /// # Errors
    /// Fails if that table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn check_keys_table(&self) -> Result<()> {
        self.stamps.inspected("inspect the table").await.map(drop)
    }
}
