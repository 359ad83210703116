//! The databases and tables that a trace searches.

use std::{path::PathBuf, time::Duration};

use acemq_sql::search::{self, InboxSearch, OutboxSearch, SagaSearch};

use super::story::Place;
use crate::{
    context::Context,
    database::{Database, on_database},
    failure::Result,
    output::escape::quoted,
    rotation::Rotating,
    secret::Secret,
};

const OUTBOX: &str = "acemq_outbox";
const INBOX: &str = "acemq_idempotency";
const SAGAS: &str = "acemq_saga";

/// The tables to look for in every database. An empty list stands for the default name.
pub(crate) struct Tables<'a> {
    pub(crate) outboxes: &'a [String],
    pub(crate) inboxes: &'a [String],
    pub(crate) sagas: &'a [String],
    pub(crate) max_attempts: Option<u32>,
}

/// How a suggested command reaches the same servers. A URL may hold a password, so `…` replaces it.
pub(crate) struct Flags {
    pub(crate) is_broker_given: bool,
    /// Whether the first database needs a flag. The others always do.
    pub(crate) is_database_given: bool,
}

pub(crate) struct Sources {
    pub(crate) databases: Vec<Database>,
    /// The name of each database.
    pub(super) names: Vec<String>,
    pub(super) outboxes: Vec<Table<dyn OutboxSearch>>,
    pub(super) inboxes: Vec<Table<dyn InboxSearch>>,
    pub(super) sagas: Vec<Table<dyn SagaSearch>>,
    /// The limit for each statement.
    pub(super) timeout: Duration,
    pub(super) max_attempts: Option<u32>,
    flags: Flags,
    config: Option<String>,
}

pub(super) struct Table<S: ?Sized> {
    /// An index into [`Sources::databases`].
    pub(super) database: usize,
    pub(super) name: String,
    /// Whether the user named it, so that some database must have it.
    pub(super) is_named: bool,
    pub(super) search: Box<S>,
}

impl Sources {
    /// Does not connect. Fails for an invalid table name.
    pub(crate) fn new(
        databases: Vec<Database>,
        tables: &Tables<'_>,
        timeout: Duration,
        flags: Flags,
        context: &Context,
    ) -> Result<Self> {
        let max_attempts = tables.max_attempts;
        let mut names = Vec::new();
        for (number, database) in (1..).zip(&databases) {
            let name = name_of(database);
            names.push(if names.contains(&name) { format!("{name} (#{number})") } else { name });
        }
        Ok(Self {
            outboxes: in_each(
                &databases,
                tables.outboxes,
                OUTBOX,
                |database, name| on_database!(database, pool => search::outbox(pool, name, max_attempts, timeout)),
            )?,
            inboxes: in_each(
                &databases,
                tables.inboxes,
                INBOX,
                |database, name| on_database!(database, pool => search::inbox(pool, name, timeout)),
            )?,
            sagas: in_each(
                &databases,
                tables.sagas,
                SAGAS,
                |database, name| on_database!(database, pool => search::sagas(pool, name, timeout)),
            )?,
            databases,
            names,
            timeout,
            max_attempts,
            flags,
            config: context.config.flag.clone(),
        })
    }

    pub(super) fn place<S: ?Sized>(&self, table: &Table<S>) -> Place {
        Place::Table { database: self.names[table.database].clone(), table: table.name.clone() }
    }

    /// A command on the broker. `flags` are quoted, and `operand` may start with a hyphen.
    pub(super) fn on_broker(&self, command: &str, flags: &[&str], operand: &str) -> String {
        let url: &[&str] = if self.flags.is_broker_given { &["--url", "…"] } else { &[] };
        self.command(command, &[flags, url].concat(), Some(operand))
    }

    /// A command on one table.
    pub(super) fn on_table<S: ?Sized>(
        &self,
        table: &Table<S>,
        command: &str,
        flags: &[&str],
        operand: Option<&str>,
    ) -> String {
        let mut flags = flags.to_vec();
        if table.is_named {
            flags.extend(["--table", &table.name]);
        }
        if table.database > 0 || self.flags.is_database_given {
            flags.extend(["--database", "…"]);
        }
        self.command(command, &flags, operand)
    }

    /// The flags with which `acemq trace` searches the same servers and tables.
    pub(super) fn trace_flags(&self) -> Vec<&str> {
        let mut flags = Vec::new();
        if self.flags.is_broker_given {
            flags.extend(["--url", "…"]);
        }
        if self.flags.is_database_given || self.databases.len() > 1 {
            flags.extend(self.databases.iter().flat_map(|_| ["--database", "…"]));
        }
        flags.extend(named("--outbox-table", &self.outboxes));
        flags.extend(named("--inbox-table", &self.inboxes));
        flags.extend(named("--saga-table", &self.sagas));
        flags.extend(self.config.iter().flat_map(|file| ["--config", file]));
        flags
    }

    fn command(&self, command: &str, flags: &[&str], operand: Option<&str>) -> String {
        let config = self.config.iter().flat_map(|file| ["--config", file]);
        let flags = flags.iter().copied().chain(config);
        let words = match operand {
            Some(operand) if operand.starts_with('-') => flags.chain(["--", operand]).collect(),
            operand => Vec::from_iter(operand.into_iter().chain(flags)),
        };
        words.into_iter().fold(format!("acemq {command}"), |line, word| line + " " + &quoted(word))
    }
}

/// The flag for each table that the user named. Every database has the same list.
fn named<'a, S: ?Sized>(flag: &'a str, tables: &'a [Table<S>]) -> impl Iterator<Item = &'a str> {
    let named = tables.iter().filter(|table| table.is_named && table.database == 0);
    named.flat_map(move |table| [flag, &table.name])
}

/// The URLs of a repeatable flag, and of its twin for files.
pub(crate) fn addresses(
    flag: &str,
    urls: &[Secret],
    files: &[PathBuf],
    context: &Context,
) -> Result<Vec<Rotating>> {
    if urls.iter().any(Secret::holds_password) {
        context.output.warn(format!(
            "others on this machine can read the password in {flag}; keep it in {flag}-file"
        ));
    }
    let urls = urls.iter().map(|url| Ok(url.clone().into()));
    urls.chain(files.iter().map(|file| Rotating::url_file(file))).collect()
}

fn in_each<S: ?Sized>(
    databases: &[Database],
    named: &[String],
    usual: &str,
    open: impl Fn(&Database, &str) -> acemq::Result<Box<S>>,
) -> Result<Vec<Table<S>>> {
    let usual = [usual.to_owned()];
    let is_named = !named.is_empty();
    let mut tables = Vec::new();
    for (database, pool) in databases.iter().enumerate() {
        for name in if is_named { named } else { &usual } {
            tables.push(Table {
                database,
                name: name.clone(),
                is_named,
                search: open(pool, name)?,
            });
        }
    }
    Ok(tables)
}

/// Whether a database is a replica that is not known to be up to date.
pub(super) async fn may_lag(database: &Database) -> sqlx::Result<bool> {
    const POSTGRES: &str = "SELECT 1 WHERE pg_is_in_recovery() \
        AND coalesce(now() - pg_last_xact_replay_timestamp() > INTERVAL '1 second', TRUE)";
    // The replication status needs a privilege. The variable is a number or a word.
    const MYSQL: &str = "SELECT 1 FROM DUAL WHERE CAST(@@read_only AS CHAR) NOT IN ('0', 'OFF')";
    Ok(match database {
        Database::MySql(pool) => !sqlx::raw_sql(MYSQL).fetch_all(pool).await?.is_empty(),
        Database::Postgres(pool) => !sqlx::raw_sql(POSTGRES).fetch_all(pool).await?.is_empty(),
        Database::Sqlite(_) => false,
    })
}

fn name_of(database: &Database) -> String {
    match database {
        Database::MySql(pool) => {
            let options = pool.connect_options();
            options.get_database().unwrap_or_else(|| options.get_host()).to_owned()
        }
        Database::Postgres(pool) => {
            let options = pool.connect_options();
            options.get_database().unwrap_or_else(|| options.get_username()).to_owned()
        }
        Database::Sqlite(pool) => {
            let options = pool.connect_options();
            options.get_filename().file_name().unwrap_or_default().to_string_lossy().into_owned()
        }
    }
}
