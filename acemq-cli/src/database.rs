//! The application's database, and the tables that acemq has in it.

mod parameters;
mod password;

use std::{path::PathBuf, str::FromStr, time::Duration};

use clap::Args;
use sqlx::{
    Connection, MySql, Pool, Postgres, Sqlite,
    error::DatabaseError,
    mysql::{MySqlConnectOptions, MySqlDatabaseError},
    pool::PoolOptions,
    postgres::{PgConnectOptions, PgDatabaseError},
    sqlite::SqliteConnectOptions,
};
use tokio::time::sleep;

use crate::{
    context::Context,
    exit::Exit,
    failure::{Failure, Result, is_disconnect},
    rotation::Rotating,
    secret::Secret,
};

const URL: &str = "ACEMQ_DATABASE_URL";
/// The variable that many frameworks use.
const FALLBACK_URL: &str = "DATABASE_URL";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a pool may take to open before a probe finds out why.
const PROBE_AFTER: Duration = Duration::from_millis(250);
/// How often a running command reads its database file again.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);
/// The pool size.
const CONNECTIONS: u32 = 4;

// Flags override the environment, which overrides the config file. This is not a doc comment,
// because clap would use it as each command's help.
#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Database")]
pub(crate) struct DatabaseArguments {
    /// Database URL: postgres://…, mysql://… or sqlite:FILE [env: ACEMQ_DATABASE_URL,
    /// then DATABASE_URL]. Keep passwords in the environment or a file
    #[arg(long, value_name = "URL")]
    database: Option<Secret>,
    /// Read the URL from this file
    #[arg(long, value_name = "FILE", conflicts_with = "database")]
    database_file: Option<PathBuf>,
}

// Identifies a table.
#[derive(Args, Debug)]
#[command(next_help_heading = "Database")]
pub(crate) struct TableArguments {
    /// Override the default table name
    #[arg(long, value_name = "NAME")]
    pub(crate) table: Option<String>,
    /// Schema (PostgreSQL) or database (MySQL, MariaDB) of the table
    #[arg(long, value_name = "NAME")]
    pub(crate) schema: Option<String>,
}

/// A pool on one of the databases that acemq-sql has stores for.
#[derive(Clone, Debug)]
pub(crate) enum Database {
    MySql(Pool<MySql>),
    Postgres(Pool<Postgres>),
    Sqlite(Pool<Sqlite>),
}

/// Evaluates an expression with the pool of whatever database it is:
/// `on_database!(database, pool => SqlOutbox::new(pool.clone()).counts().await)`.
macro_rules! on_database {
    ($database:expr, $pool:ident => $body:expr) => {
        match $database {
            $crate::database::Database::MySql($pool) => $body,
            $crate::database::Database::Postgres($pool) => $body,
            $crate::database::Database::Sqlite($pool) => $body,
        }
    };
}
pub(crate) use on_database;

/// Points a store at the table in the arguments. Returns early for an invalid name.
macro_rules! at_table {
    ($store:expr, $arguments:expr) => {{
        let mut store = $store;
        if let Some(table) = &$arguments.table {
            store = store.table(table)?;
        }
        if let Some(schema) = &$arguments.schema {
            store = store.schema(schema)?;
        }
        store
    }};
}
pub(crate) use at_table;

impl Database {
    /// Connects to the database at this URL.
    pub(crate) async fn at(address: &Rotating) -> Result<Self> {
        let options: Options = address.latest().expose().parse()?;
        let is_postgres = matches!(options, Options::Postgres(_));
        let opened = match options {
            Options::MySql(options) => pool(options).await.map(Self::MySql),
            Options::Postgres(options) => pool(options).await.map(Self::Postgres),
            Options::Sqlite(options) => pool(options).await.map(Self::Sqlite),
        };
        opened.map_err(|failure| {
            match password::line_break_advice(&address.latest(), is_postgres) {
                Some(advice) if failure.exit() == Exit::Refused => failure.also(&advice),
                _ => failure,
            }
        })
    }

    /// Creates a pool that connects on first use.
    pub(crate) fn unopened_at(address: &Rotating) -> Result<Self> {
        Ok(match address.latest().expose().parse()? {
            Options::MySql(options) => Self::MySql(lazy_pool(options)),
            Options::Postgres(options) => Self::Postgres(lazy_pool(options)),
            Options::Sqlite(options) => Self::Sqlite(lazy_pool(options)),
        })
    }

    /// Gives new connections the current credentials of `address`, until it is dropped. It polls,
    /// because a pool has no hook before it connects or after a refused login.
    pub(crate) async fn follow(self, address: Rotating) {
        while address.can_change() {
            sleep(REREAD_INTERVAL).await;
            match (&self, address.reread().await.expose().parse()) {
                (Self::MySql(pool), Ok(Options::MySql(it))) => pool.set_connect_options(it),
                (Self::Postgres(pool), Ok(Options::Postgres(it))) => pool.set_connect_options(it),
                _ => {}
            }
        }
    }
}

impl DatabaseArguments {
    /// Whether a flag sets the URL.
    pub(crate) fn is_given(&self) -> bool {
        self.database.is_some() || self.database_file.is_some()
    }

    /// Whether a flag, the environment or the config file sets the URL.
    pub(crate) fn is_set(&self, context: &Context) -> bool {
        self.is_given() || context.config.database_file.is_some() || self.address(context).is_ok()
    }

    /// Connects immediately, to distinguish an unreachable database from a slow one.
    pub(crate) async fn open(&self, context: &Context) -> Result<Database> {
        Database::at(&self.address(context)?).await
    }

    /// Creates a lazy pool, for commands that need only the kind of database.
    pub(crate) fn unopened(&self, context: &Context) -> Result<Database> {
        Database::unopened_at(&self.address(context)?)
    }

    pub(crate) fn address(&self, context: &Context) -> Result<Rotating> {
        if let Some(url) = &self.database {
            if url.holds_password() {
                context.output.warn(format!(
                    "others on this machine can read the password in --database; keep it in {URL} or \
                     --database-file"
                ));
            }
            return Ok(url.clone().into());
        }
        if let Some(file) = &self.database_file {
            return Rotating::url_file(file);
        }
        if let Some(url) = Secret::environment(URL).or_else(|| Secret::environment(FALLBACK_URL)) {
            return Ok(url.into());
        }
        let config = &context.config;
        match (&config.database, &config.database_file) {
            (Some(url), _) => Ok(url.clone().into()),
            (None, Some(file)) => Rotating::url_file(file),
            (None, None) => Err(Failure::usage("open the database: no URL given").help(format!(
                "set {URL}=postgres://user:password@host/database, or pass --database or \
                 --database-file"
            ))),
        }
    }
}

enum Options {
    MySql(MySqlConnectOptions),
    Postgres(PgConnectOptions),
    Sqlite(SqliteConnectOptions),
}

/// The kind of database follows from the scheme.
impl FromStr for Options {
    type Err = Failure;

    fn from_str(url: &str) -> Result<Self> {
        let scheme = url.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let rest = &url[scheme.len()..];
        match scheme.as_str() {
            // Rails' adapters spell the TLS mode differently, and sqlx would ignore it.
            "mariadb" | "mysql" | "mysql2" | "trilogy" => {
                let url = with_query("mysql", rest, |pair| match pair.strip_prefix("ssl_mode=") {
                    Some(mode) => Some(format!("ssl-mode={mode}")),
                    None => Some(pair.to_owned()),
                });
                let options = url.parse().map_err(unreadable)?;
                parameters::MYSQL.check(&url)?;
                Ok(Self::MySql(options))
            }
            "postgres" | "postgresql" | "postgis" => {
                let options: PgConnectOptions =
                    format!("postgres{rest}").parse().map_err(unreadable)?;
                parameters::POSTGRES.check(url)?;
                // PgBouncer rejects this startup parameter by default.
                Ok(Self::Postgres(options.extra_float_digits(None)))
            }
            // Its parser refuses unknown parameters.
            "sqlite" | "sqlite3" => with_query("sqlite", rest, |pair| {
                let is_for_rails = ["pool=", "timeout="].iter().any(|name| pair.starts_with(name));
                (!is_for_rails).then(|| pair.to_owned())
            })
            .parse()
            .map(|options: SqliteConnectOptions| {
                // A mistyped name must not become an empty database.
                Self::Sqlite(options.create_if_missing(false))
            })
            .map_err(unreadable),
            _ => Err(Failure::usage(
                "open the database: the URL must start with postgres:, mysql:, mariadb: or \
                 sqlite:",
            )),
        }
    }
}

/// A URL with this scheme, and with its query parameters changed or dropped.
fn with_query(scheme: &str, rest: &str, change: impl FnMut(&str) -> Option<String>) -> String {
    let Some((place, query)) = rest.split_once('?') else { return format!("{scheme}{rest}") };
    let query: Vec<String> = query.split('&').filter_map(change).collect();
    format!("{scheme}{place}?{}", query.join("&"))
}

async fn pool<DB: sqlx::Database>(
    options: <DB::Connection as Connection>::Options,
) -> Result<Pool<DB>> {
    // A pool retries an unreachable server until its timeout, and hides the cause. A direct
    // connection reports it, but costs a handshake, so it starts only after a delay.
    let probe = async {
        sleep(PROBE_AFTER).await;
        DB::Connection::connect_with(&options).await?.close().await.ok();
        Ok(())
    };
    let opened = tokio::select! {
        opened = pool_options().connect_with(options.clone()) => opened,
        Err(error) = probe => Err(error),
    };
    opened.map_err(|error| match error {
        sqlx::Error::PoolTimedOut => {
            let text = format!("open the database: timed out after {CONNECT_TIMEOUT:?}");
            Failure::new(Exit::Unreachable, text)
                .help("check the URL and that the server is running")
        }
        error => unopened(error),
    })
}

fn lazy_pool<DB: sqlx::Database>(options: <DB::Connection as Connection>::Options) -> Pool<DB> {
    pool_options().connect_lazy_with(options)
}

fn pool_options<DB: sqlx::Database>() -> PoolOptions<DB> {
    PoolOptions::new().max_connections(CONNECTIONS).acquire_timeout(CONNECT_TIMEOUT)
}

fn is_locked_out(refusal: &dyn DatabaseError) -> bool {
    // ER_HOST_NOT_PRIVILEGED, an expired password (twice), a locked account (MySQL, MariaDB), and a
    // disabled login plugin, which MySQL 8.4 also reports for some unknown users
    let number = refusal.try_downcast_ref().map(MySqlDatabaseError::number);
    matches!(number, Some(1130 | 1820 | 1862 | 3118 | 4151 | 1524))
}

fn unreadable(error: sqlx::Error) -> Failure {
    Failure::usage(format!("open the database: invalid URL: {error}"))
        .help("percent-encode special characters in the user and password")
}

/// PostgreSQL and libpq use a text as it is if SASLprep rejects it, but sqlx gives up.
fn unsendable(credential: &str) -> Failure {
    let text = format!(
        "open the database: sqlx cannot send the {credential}, because it has a character such as a \
         tab, a line break or an emoji"
    );
    Failure::new(Exit::Refused, text)
        .help(format!("use a {credential} of printable ASCII, even if psql accepts this one"))
}

fn unopened(error: sqlx::Error) -> Failure {
    let (exit, help) = match &error {
        sqlx::Error::Configuration(cause) if cause.to_string().contains("`mysql-rsa`") => {
            let text = "open the database: MySQL's caching_sha2_password needs TLS";
            return Failure::new(Exit::Refused, text)
                .help("remove ssl-mode=disabled from the URL, and enable TLS on the server");
        }
        // sqlx's own text quotes a character of the password.
        sqlx::Error::Configuration(cause) if cause.to_string().contains("saslprep password") => {
            return unsendable("password");
        }
        sqlx::Error::Configuration(cause) if cause.to_string().contains("saslprep username") => {
            return unsendable("user name");
        }
        sqlx::Error::Database(refusal) if is_locked_out(&**refusal) => (
            Exit::Refused,
            "check that the user exists, is not locked or expired, and may use this host",
        ),
        sqlx::Error::Database(refusal) if !is_disconnect(&**refusal) => {
            match refusal.code().as_deref() {
                // The classes and codes of SQLSTATE; MariaDB gives its own number in the text.
                Some(code) if code.starts_with("28") => {
                    (Exit::Refused, "check the user and password in the URL")
                }
                // invalid_catalog_name; SQLITE_CANTOPEN
                Some("3D000" | "14") => {
                    (Exit::NotFound, "check the name of the database, or create it first")
                }
                // SQLITE_NOTADB
                Some("26") => (Exit::Usage, "check the name of the file"),
                Some("42000") if refusal.message().starts_with("Unknown database") => {
                    (Exit::NotFound, "check the name of the database, or create it first")
                }
                Some("42000" | "42501") => {
                    (Exit::Refused, "grant this user access to the database")
                }
                _ => (Exit::Failed, "check the server log"),
            }
        }
        _ => (Exit::Unreachable, "check the URL and that the server is running"),
    };
    let cause = match &error {
        // Its `Display` ends with a line of PostgreSQL's own source code.
        sqlx::Error::Database(refusal)
            if refusal.try_downcast_ref::<PgDatabaseError>().is_some() =>
        {
            refusal.message().to_owned()
        }
        _ => error.to_string(),
    };
    Failure::new(exit, format!("open the database: {cause}")).help(help)
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, str::FromStr as _};

    use super::{MySql, Options, Postgres, Sqlite, pool};
    use crate::{exit::Exit, failure::Result};

    async fn opened(url: &str) -> Result {
        match Options::from_str(url)? {
            Options::MySql(options) => pool::<MySql>(options).await.map(drop),
            Options::Postgres(options) => pool::<Postgres>(options).await.map(drop),
            Options::Sqlite(options) => pool::<Sqlite>(options).await.map(drop),
        }
    }

    #[tokio::test]
    #[ignore = "needs PostgreSQL and MariaDB"]
    async fn database_open_failure_maps_to_exit_code() {
        let end = async |url: &str| opened(url).await.map_err(|failure| failure.exit());
        assert_eq!(end("sqlite:/nonexistent/shop.db").await, Err(Exit::NotFound));
        assert_eq!(end("postgres://ada@127.0.0.1:1/shop").await, Err(Exit::Unreachable));
        assert_eq!(end("mysql://ada@127.0.0.1:1/shop").await, Err(Exit::Unreachable));
        for url in [testkit::postgres_url(), testkit::mariadb_url()] {
            assert_eq!(end(&url).await, Ok(()));
            let mut other = url::Url::parse(&url).unwrap();
            other.set_path("acemq_test_no_such_database");
            assert_eq!(end(other.as_str()).await, Err(Exit::NotFound), "another database");
            other.set_username("nobody").unwrap();
            other.set_password(Some("wrong")).unwrap();
            assert_eq!(end(other.as_str()).await, Err(Exit::Refused), "another user");
        }
    }

    #[test]
    fn url_scheme_selects_database() {
        let kind = |url: &str| match url.parse() {
            Ok(Options::MySql(_)) => Ok("mysql"),
            Ok(Options::Postgres(_)) => Ok("postgres"),
            Ok(Options::Sqlite(_)) => Ok("sqlite"),
            Err(failure) => Err(failure.exit()),
        };
        assert_eq!(kind("postgres://ada@host/shop"), Ok("postgres"));
        assert_eq!(kind("postgresql://ada@host/shop"), Ok("postgres"));
        assert_eq!(kind("mysql://ada@host/shop"), Ok("mysql"));
        assert_eq!(kind("MariaDB://ada@host/shop"), Ok("mysql"));
        assert_eq!(kind("sqlite:shop.db"), Ok("sqlite"));
        assert_eq!(kind("mysql2://ada@host/shop?pool=5&encoding=utf8mb4"), Ok("mysql"));
        assert_eq!(kind("trilogy://ada@host/shop"), Ok("mysql"));
        assert_eq!(kind("postgis://ada@host/shop"), Ok("postgres"));
        assert_eq!(kind("sqlite3:db/shop.sqlite3?pool=5&timeout=5000"), Ok("sqlite"));
        let Ok(Options::MySql(options)) = "mysql2://host/shop?ssl_mode=verify_ca".parse() else {
            panic!("a URL of Rails")
        };
        assert_matches!(options.get_ssl_mode(), sqlx::mysql::MySqlSslMode::VerifyCa);
        assert_eq!(kind("oracle://host"), Err(Exit::Usage));
        assert_eq!(kind("shop.db"), Err(Exit::Usage));
    }
}
