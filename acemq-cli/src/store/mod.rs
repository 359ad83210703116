//! Shared by the commands on a store's table: its arguments, timeouts and advice.
//!
//! A command opens its table once, and makes every database call through the result. That bounds
//! each call by `--timeout`, and remembers the flags that selected the table, so that a suggested
//! command works on the same one.
//!
//! Connecting may take 10 seconds whatever the timeout, and a saga operation never gets more than
//! 30 seconds. Long operations commit in batches, so an interrupted one can be run again. Its last
//! statement may still have taken effect.

mod batches;
mod migration;

use std::{
    fmt::{Display, Write as _},
    time::{Duration, SystemTime},
};

use acemq::ErrorKind;
use acemq_sql::TableFault;
use clap::Args;
use tokio::time::timeout;

pub(crate) use self::{batches::Change, migration::Migration};
use crate::{
    context::Context,
    database::{Database, DatabaseArguments, TableArguments, on_database},
    exit::Exit,
    failure::{Failure, Result},
    output::{Line, Output, elapsed, escape::quoted},
};

/// The timeout for closing the pool.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

// Identifies a store.
#[derive(Args, Debug)]
#[command(next_help_heading = "Database")]
pub(crate) struct StoreArguments {
    #[command(flatten)]
    database: DatabaseArguments,
    #[command(flatten)]
    table: TableArguments,
    /// Timeout for each database call
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = crate::duration::parse)]
    timeout: Duration,
}

/// The table that a command works on.
#[derive(Debug)]
pub(crate) struct Store<'a> {
    pub(crate) database: Database,
    pub(crate) table: TableArguments,
    context: &'a Context,
    /// The limit for each database call.
    pub(crate) timeout: Duration,
    /// The word after `acemq`.
    group: &'static str,
    /// The flags that select this table in a suggested command.
    flags: String,
    /// Those of them that select the database.
    database_flags: String,
}

impl StoreArguments {
    /// Connects, unless it is for a migration that is only printed.
    pub(crate) async fn open<'a>(
        self,
        group: &'static str,
        migration: Option<&Migration>,
        context: &'a Context,
    ) -> Result<Store<'a>> {
        let Self { database: address, mut table, timeout } = self;
        let database = match migration {
            Some(migration) => migration.database(&address, context).await?,
            None => address.open(context).await?,
        };
        // SCHEMA.TABLE, as `acemq relay` takes it.
        if table.schema.is_none()
            && let Some((schema, name)) = table.table.as_ref().and_then(|name| name.split_once('.'))
        {
            table = TableArguments { table: Some(name.into()), schema: Some(schema.into()) };
        }
        let mut store = Store {
            database,
            table,
            context,
            timeout,
            group,
            flags: String::new(),
            database_flags: String::new(),
        };
        // The address may hold a password. Left out, the suggestion would run on another database.
        store.repeat("database", address.is_given().then_some("…"));
        store.repeat("config", context.config.flag.as_ref());
        store.database_flags.clone_from(&store.flags);
        store.repeat("schema", store.table.schema.clone());
        store.repeat("table", store.table.table.clone());
        Ok(store)
    }
}

impl Store<'_> {
    pub(crate) fn output(&self) -> &Output {
        &self.context.output
    }

    /// Puts a flag that was given into every suggested command.
    pub(crate) fn repeat(&mut self, flag: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            _ = write!(self.flags, " --{flag} {}", quoted(&value.to_string()));
        }
    }

    /// Another command on the same table, to be suggested.
    pub(crate) fn command(&self, rest: &str) -> String {
        format!("`acemq {} {rest}{}`", self.group, self.flags)
    }

    /// The command that traces an instance of this saga table, to be suggested.
    pub(crate) fn trace_command(&self, key: &str) -> String {
        let table = match (&self.table.schema, self.table.table.as_deref()) {
            (Some(schema), table) => Some(format!("{schema}.{}", table.unwrap_or("acemq_saga"))),
            (None, table) => table.map(str::to_owned),
        };
        let table = table.map(|name| format!(" --saga-table {}", quoted(&name)));
        format!("`acemq trace {}{}{}`", quoted(key), self.database_flags, table.unwrap_or_default())
    }

    /// Prints advice on the next step.
    pub(crate) fn advise(&self, advice: impl AsRef<str>) {
        self.output().note(Line::new().good("help: ").text(advice));
    }

    /// Bounds a database call by `--timeout`.
    pub(crate) async fn bounded_call<T>(
        &self,
        answer: impl Future<Output = acemq::Result<T>>,
    ) -> Result<T> {
        let answer = timeout(self.timeout, answer).await.map_err(|_elapsed| self.timed_out())?;
        answer.map_err(|error| self.explain(error))
    }

    /// Completes at Ctrl-C, for work that then reports its progress.
    pub(crate) async fn interrupted(&self) {
        self.context.interrupt.requested().await;
    }

    /// Closes the pool, so that the server logs no aborted connections.
    pub(crate) async fn close(self) {
        on_database!(self.database, pool => timeout(CLOSE_TIMEOUT, pool.close()).await.ok());
    }

    fn timed_out(&self) -> Failure {
        let text = format!("the database did not respond within {:?}", self.timeout);
        Failure::new(Exit::TimedOut, text).help(
            "check for a transaction that locks the table, or increase --timeout; a change \
             that was sent may still take effect",
        )
    }

    fn explain(&self, error: acemq::Error) -> Failure {
        let kind = error.kind();
        let text = error.to_string();
        let Some(fault) = TableFault::of(&error) else {
            return match kind {
                ErrorKind::TooLarge | ErrorKind::Encode => Failure::usage(text),
                ErrorKind::Store => {
                    Failure::from(error).help("check the database, and run it again")
                }
                _ => error.into(),
            };
        };
        let failure = Failure::new(Exit::of(kind), fault.to_string()).help(format!(
            "check the URL, --table and --schema; {} prints the SQL that creates the table",
            self.command("schema")
        ));
        match (kind, &self.database) {
            (ErrorKind::NotFound, Database::MySql(_)) => failure
                .also("MySQL and MariaDB also hide a table on which this user has no privilege"),
            _ => failure,
        }
    }
}

/// An error's text without a table's DDL, which the CLI leaves to `schema`.
pub(crate) fn without_ddl(error: &acemq::Error) -> String {
    TableFault::of(error).map_or_else(|| error.to_string(), ToString::to_string)
}

/// The failure of a command that needs `--yes`.
pub(crate) fn unconfirmed(would: &str) -> Failure {
    Failure::usage(format!("this would {would}, which cannot be undone; nothing was changed"))
        .help("run it again with --yes")
}

/// How long ago a time of the database was, by this machine's clock.
pub(crate) fn age(at: SystemTime) -> String {
    elapsed(at.elapsed().unwrap_or_default())
}
