use std::sync::OnceLock;

use sqlx::mysql::{MySqlConnectOptions, MySqlPoolOptions};
use testkit::Proxy;

use super::ServerDatabase;

database!(
    MySql,
    MySqlOutbox,
    MySqlIdempotency,
    MySqlSchemaRegistry,
    MySqlStreamCheckpoints,
    MySqlSagaStore,
    text: "CHAR"
);

/// A statement that kills its own session.
pub(crate) const KILL: Option<&str> = Some("KILL CONNECTION_ID()");

/// An hour ago and an hour ahead, in a column's type.
pub(crate) const PAST: &str = "UTC_TIMESTAMP(6) - INTERVAL 1 HOUR";
pub(crate) const FUTURE: &str = "UTC_TIMESTAMP(6) + INTERVAL 1 HOUR";
pub(crate) const RAILS_PAST: &str = PAST;
pub(crate) const RAILS_FUTURE: &str = FUTURE;

/// Column types of other libraries' tables.
pub(crate) const BYTES: &str = "LONGBLOB";
pub(crate) const ZONED: &str = "DATETIME(6)";

/// The table that Rails 7.1 creates from the Ruby library's migration.
pub(crate) const RAILS: [&str; 2] = [
    "CREATE TABLE `acemq_outbox` (\
     `id` varchar(64) NOT NULL PRIMARY KEY, \
     `exchange_name` varchar(255) NOT NULL, \
     `routing_key` varchar(255) NOT NULL, \
     `body` text NOT NULL, \
     `body_encoding` varchar(16) NOT NULL, \
     `content_type` varchar(255) NOT NULL, \
     `headers` text NOT NULL, \
     `created_at` datetime(6) NOT NULL, \
     `published_at` datetime(6), \
     `attempts` int DEFAULT 0 NOT NULL, \
     `last_error` varchar(1000), \
     `locked_by` varchar(64), \
     `locked_until` datetime(6)) CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci",
    "CREATE INDEX `acemq_outbox_pending` ON `acemq_outbox` (`published_at`, `created_at`)",
];

/// The table options that choose our collation.
pub(crate) const OUR_COLLATION: &str =
    "/*M! COLLATE=utf8mb4_nopad_bin */ /*!80000 COLLATE=utf8mb4_0900_bin */";

/// The reserved word `key`, quoted as a column name.
pub(crate) const KEY: &str = "`key`";

/// Whether the database enforces column lengths.
pub(crate) const LENGTHS_COUNT: bool = true;

pub(crate) struct Database {
    pub(crate) pool: Pool,
    options: MySqlConnectOptions,
    database: ServerDatabase,
    /// A second database on the same server, created on demand.
    other: OnceLock<ServerDatabase>,
}

impl Database {
    pub(crate) async fn create() -> Self {
        let database = ServerDatabase::create().await;
        let options: MySqlConnectOptions = database.url().parse().unwrap();
        // No test may depend on the session's zone being UTC.
        let options = options.timezone(Some("+13:00".to_owned()));
        let pool = pool(8, 10, options.clone()).await;
        Self { pool, options, database, other: OnceLock::new() }
    }

    pub(crate) fn options(&self) -> MySqlConnectOptions {
        self.options.clone()
    }

    /// The URL, for another process.
    pub(crate) fn url(&self) -> String {
        self.database.url().to_owned()
    }

    pub(crate) fn allows_concurrent_writers(&self) -> bool {
        true
    }

    pub(crate) async fn pool_of_one(&self) -> Pool {
        pool(1, 10, self.options.clone()).await
    }

    /// Kills all other sessions.
    pub(crate) async fn end_other_sessions(&self) -> bool {
        let others = "SELECT group_concat(concat('KILL ', id) SEPARATOR '; ') \
                      FROM information_schema.processlist \
                      WHERE db = DATABASE() AND id <> CONNECTION_ID()";
        let kill: String = sqlx::query_scalar(others).fetch_one(&self.pool).await.unwrap();
        for kill in kill.split("; ") {
            // One of them may have ended by itself.
            let kill = sqlx::AssertSqlSafe(kill.to_owned());
            let _ = sqlx::raw_sql(kill).execute(&self.pool).await;
        }
        true
    }

    /// Another process's pool.
    pub(crate) async fn another_pool(&self) -> Pool {
        pool(4, 10, self.options.clone()).await
    }

    /// Another process's pool, whose sessions begin with a statement.
    pub(crate) async fn pool_after(&self, statement: &'static str) -> Pool {
        MySqlPoolOptions::new()
            .max_connections(4)
            .after_connect(move |connection, _| Box::pin(set_up(connection, statement.to_owned())))
            .connect_with(self.options.clone())
            .await
            .unwrap()
    }

    /// A pool with a short lock timeout.
    pub(crate) async fn impatient_pool(&self) -> Pool {
        pool(2, 1, self.options.clone()).await
    }

    /// A pool without a statement cache.
    pub(crate) async fn pool_without_prepared_statements(&self) -> Pool {
        pool(2, 10, self.options.clone().statement_cache_capacity(0)).await
    }

    /// A pool whose database clock is ahead of the host's by this many seconds. That clock is
    /// frozen per session, so the pool has one connection.
    pub(crate) async fn pool_with_clock_skew(&self, seconds: i64) -> Option<Pool> {
        let set = format!("SET timestamp = UNIX_TIMESTAMP(SYSDATE(6)) + {seconds}");
        let pool = MySqlPoolOptions::new()
            .max_connections(1)
            .after_connect(move |connection, _| Box::pin(set_up(connection, set.clone())))
            .connect_with(self.options.clone())
            .await
            .unwrap();
        Some(pool)
    }

    /// A table's columns and indexes, as the database reports them.
    pub(crate) async fn describe(&self, table: &str) -> String {
        let show = sqlx::AssertSqlSafe(format!("SHOW CREATE TABLE {table}"));
        let (_, create): (String, String) =
            sqlx::query_as(show).fetch_one(&self.pool).await.unwrap();
        create.replace(table, "TABLE")
    }

    /// One connection over a slow network.
    pub(crate) async fn distant_pool(&self) -> (Option<Proxy>, Pool) {
        let proxy = Proxy::in_front_of(self.database.url()).await;
        let options: MySqlConnectOptions = proxy.url_for(self.database.url()).parse().unwrap();
        let pool = pool(1, 10, options).await;
        (Some(proxy), pool)
    }

    /// A second database, and a pool that reaches it from the first.
    pub(crate) async fn another_schema(&self) -> (String, Pool) {
        let other = ServerDatabase::create().await;
        let name = other.url().rsplit('/').next().unwrap_or_default().to_owned();
        self.other.set(other).unwrap();
        (name, self.another_pool().await)
    }
}

/// A pool with a lock timeout in seconds, so that no test blocks for long.
async fn pool(size: u32, lock_wait: u8, options: MySqlConnectOptions) -> Pool {
    MySqlPoolOptions::new()
        .max_connections(size)
        .after_connect(move |connection, _| {
            Box::pin(set_up(connection, format!("SET innodb_lock_wait_timeout = {lock_wait}")))
        })
        .connect_with(options)
        .await
        .unwrap()
}

/// Runs a session's first statement, under the default of MariaDB 11.6.2 if the run asks for it.
async fn set_up(connection: &mut sqlx::MySqlConnection, mut sql: String) -> sqlx::Result<()> {
    if std::env::var_os("ACEMQ_TEST_SNAPSHOT_ISOLATION").is_some() {
        sql.insert_str(0, "SET innodb_snapshot_isolation = ON; ");
    }
    sqlx::raw_sql(sqlx::AssertSqlSafe(sql)).execute(connection).await.map(drop)
}

/// Not applicable to this database.
pub(crate) async fn prepared_statements(_: &Pool) -> i64 {
    0
}

/// A pool for tests that never connect.
pub(crate) fn nowhere() -> Pool {
    MySqlPoolOptions::new().connect_lazy("mysql://nowhere").unwrap()
}
