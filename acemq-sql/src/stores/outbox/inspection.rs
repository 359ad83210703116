//! Describes an outbox table to its operator.

use std::time::Duration;

use acemq::{Error, ErrorKind, Result, outbox::RelayOrder};

use super::SqlOutbox;
use crate::{
    database::{DialectOf, Relaying, SqlDatabase},
    sql::{outbox::rows::LatestColumns, statement::Statement},
};

/// A stamp is ahead of a correct clock by less than the time that its writer takes.
const TOLERATED: Duration = Duration::from_secs(5);
const INSPECT: &str = "inspect the table";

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
    /// Problems that do not prevent its use, each with its fix.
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
        let sql = self.table.prepared(INSPECT).await?.1;
        if let (Some(RelayOrder::PerOrderingKey), Some(fault)) = (relay, sql.ordering_key_fault()) {
            let text = format!("{}: {fault}", self.table.context("relay records"));
            return Err(Error::new(ErrorKind::Unsupported, text));
        }
        if relay.is_some() && self.table.options().notify {
            DialectOf::<DB>::check_listening(self.table.pool(), self.table.table()).await?;
        }
        let mut warnings = sql.warnings(relay);
        if sql.has_stamps {
            match self.stamp_ahead().await {
                Err(error) if matches!(error.kind(), ErrorKind::Config | ErrorKind::Refused) => {
                    warnings.push(error.to_string());
                }
                ahead => warnings.extend(ahead?),
            }
        }
        Ok(OutboxInspection {
            language: sql.variant.language,
            has_publish_times: sql.last_published.is_some(),
            warnings,
        })
    }

    /// The warning about the key whose stamp is furthest ahead of the clock, if any is.
    async fn stamp_ahead(&self) -> Result<Option<String>> {
        let rows = self.stamps.fetch(INSPECT, |sql| Statement::new(&sql.latest)).await?;
        let latest = rows
            .first()
            .and_then(|row| row.text(LatestColumns::id).zip(row.age(LatestColumns::ahead_by)));
        Ok(latest.filter(|(_, ahead_by)| *ahead_by > TOLERATED).map(|(key, ahead_by)| {
            format!(
                "the stamp of ordering key {key:?} is ahead of the database's clock by {}s, and its \
                 timers are not due before then; correct the clock, or delete its row from {} \
                 while the key has no unpublished record",
                ahead_by.as_secs(),
                self.stamps.table()
            )
        }))
    }

    /// Validates the table of ordering keys, and gives one of acemq 0.3 on PostgreSQL today's index.
    /// That holds up its writers for at most 5 seconds, and only warns if it fails.
    ///
    /// # Errors
    /// Fails if that table is missing or incompatible, or on a database error.
    #[doc(hidden)]
    pub async fn upgrade_keys_table(&self) -> Result<()> {
        match &self.stamps.inspected(INSPECT).await?.upgrade {
            Some(upgrade) => self.stamps.replace_index("_stamp", upgrade).await,
            None => Ok(()),
        }
    }
}
