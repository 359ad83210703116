use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use testkit::{PostgresDatabase, Proxy};
pub(crate) use testkit_macros::{postgres_test as server_test, postgres_test as test};

database!(
    Postgres,
    PostgresOutbox,
    PostgresIdempotency,
    PostgresSchemaRegistry,
    PostgresStreamCheckpoints,
    PostgresSagaStore,
    text: "TEXT"
);

/// A statement that kills its own session.
pub(crate) const KILL: Option<&str> = Some("SELECT pg_terminate_backend(pg_backend_pid())");

/// An hour ago and an hour ahead, in a column's type.
pub(crate) const PAST: &str = "clock_timestamp() - INTERVAL '1 hour'";
pub(crate) const FUTURE: &str = "clock_timestamp() + INTERVAL '1 hour'";
/// The same for a column without a time zone.
pub(crate) const RAILS_PAST: &str = "(clock_timestamp() AT TIME ZONE 'UTC') - INTERVAL '1 hour'";
pub(crate) const RAILS_FUTURE: &str = "(clock_timestamp() AT TIME ZONE 'UTC') + INTERVAL '1 hour'";

/// Column types of other libraries' tables.
pub(crate) const BYTES: &str = "BYTEA";
pub(crate) const ZONED: &str = "TIMESTAMPTZ";

/// The table that Rails 7.1 creates from the Ruby library's migration.
pub(crate) const RAILS: [&str; 2] = [
    "CREATE TABLE \"acemq_outbox\" (\
     \"id\" character varying(64) NOT NULL PRIMARY KEY, \
     \"exchange_name\" character varying(255) NOT NULL, \
     \"routing_key\" character varying(255) NOT NULL, \
     \"body\" text NOT NULL, \
     \"body_encoding\" character varying(16) NOT NULL, \
     \"content_type\" character varying(255) NOT NULL, \
     \"headers\" text NOT NULL, \
     \"created_at\" timestamp(6) NOT NULL, \
     \"published_at\" timestamp(6), \
     \"attempts\" integer DEFAULT 0 NOT NULL, \
     \"last_error\" character varying(1000), \
     \"locked_by\" character varying(64), \
     \"locked_until\" timestamp(6))",
    "CREATE INDEX \"acemq_outbox_pending\" ON \"acemq_outbox\" (\"published_at\", \"created_at\")",
];

/// The reserved word `key`, quoted as a column name.
pub(crate) const KEY: &str = "\"key\"";

/// Whether the database enforces column lengths.
pub(crate) const LENGTHS_COUNT: bool = true;

pub(crate) struct Database {
    pub(crate) pool: Pool,
    options: PgConnectOptions,
    database: PostgresDatabase,
}

impl Database {
    pub(crate) async fn create() -> Self {
        let database = PostgresDatabase::create().await;
        let options: PgConnectOptions = database.url().parse().unwrap();
        // No test may be held up by a lock, and none may depend on the session's zone being UTC.
        // sqlx asks for UTC when it connects, which overrides a zone among the options.
        let options = options.options([("lock_timeout", "10s")]);
        let pool = pool_after(8, options.clone(), "SET TIME ZONE 'Pacific/Auckland'").await;
        Self { pool, options, database }
    }

    /// The URL, for another process.
    pub(crate) fn url(&self) -> String {
        self.database.url().to_owned()
    }

    pub(crate) fn allows_concurrent_writers(&self) -> bool {
        true
    }

    pub(crate) async fn pool_of_one(&self) -> Pool {
        pool(1, self.options.clone()).await
    }

    /// Kills all other sessions.
    pub(crate) async fn end_other_sessions(&self) -> bool {
        let end = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                   WHERE datname = current_database() AND pid <> pg_backend_pid()";
        self.execute(end).await;
        true
    }

    /// Another process's pool.
    pub(crate) async fn another_pool(&self) -> Pool {
        pool(4, self.options.clone()).await
    }

    /// Another process's pool, whose sessions begin with a statement.
    pub(crate) async fn pool_after(&self, statement: &'static str) -> Pool {
        pool_after(4, self.options.clone(), statement).await
    }

    /// A pool with a short lock timeout.
    pub(crate) async fn impatient_pool(&self) -> Pool {
        pool(2, self.options.clone().options([("lock_timeout", "200ms")])).await
    }

    /// A pool without a statement cache, as behind a transaction pooler.
    pub(crate) async fn pool_without_prepared_statements(&self) -> Pool {
        pool(2, self.options.clone().statement_cache_capacity(0)).await
    }

    /// A pool whose database clock is ahead of the host's by this many seconds.
    pub(crate) async fn pool_with_clock_skew(&self, seconds: i64) -> Option<Pool> {
        let schema = testkit::unique("clock");
        self.execute(&format!("CREATE SCHEMA {schema}")).await;
        for clock in ["clock_timestamp", "statement_timestamp", "now"] {
            self.execute(&format!(
                "CREATE FUNCTION {schema}.{clock}() RETURNS timestamptz LANGUAGE sql STABLE AS \
                 'SELECT pg_catalog.{clock}() + interval ''{seconds} seconds'''"
            ))
            .await;
        }
        // First in the search path, so that it shadows `pg_catalog`.
        let path = format!("{schema},pg_catalog,public");
        let options = self.options.clone().options([("search_path", path)]);
        Some(pool(4, options).await)
    }

    /// A table's columns and indexes, as the database reports them.
    pub(crate) async fn describe(&self, table: &str) -> String {
        let columns = format!("FROM information_schema.columns WHERE table_name = '{table}'");
        let columns = self
            .text(
                "string_agg(concat_ws(' ', column_name, data_type, character_maximum_length, \
                 is_nullable, column_default), ', ' ORDER BY ordinal_position)",
                &columns,
            )
            .await;
        let indexes = format!("FROM pg_indexes WHERE tablename = '{table}'");
        let indexes = self.text("string_agg(indexdef, ', ' ORDER BY indexdef)", &indexes).await;
        format!("{}; {}", columns.unwrap(), indexes.unwrap()).replace(table, "TABLE")
    }

    /// One connection over a slow network.
    pub(crate) async fn distant_pool(&self) -> (Option<Proxy>, Pool) {
        let proxy = Proxy::in_front_of(self.database.url()).await;
        let options: PgConnectOptions = proxy.url_for(self.database.url()).parse().unwrap();
        let pool = pool(1, options).await;
        (Some(proxy), pool)
    }

    /// A second schema, and a pool that knows it.
    pub(crate) async fn another_schema(&self) -> (String, Pool) {
        self.execute("CREATE SCHEMA shop").await;
        ("shop".to_owned(), self.another_pool().await)
    }
}

async fn pool(size: u32, options: PgConnectOptions) -> Pool {
    PgPoolOptions::new().max_connections(size).connect_with(options).await.unwrap()
}

async fn pool_after(size: u32, options: PgConnectOptions, statement: &'static str) -> Pool {
    PgPoolOptions::new()
        .max_connections(size)
        .after_connect(move |connection, _| {
            Box::pin(async move { sqlx::raw_sql(statement).execute(connection).await.map(drop) })
        })
        .connect_with(options)
        .await
        .unwrap()
}

/// How many statements on our tables the connections of a pool keep prepared.
pub(crate) async fn prepared_statements(pool: &Pool) -> i64 {
    let mut connections = Vec::new();
    for _ in 0..pool.options().get_max_connections() {
        connections.push(pool.acquire().await.unwrap());
    }
    let mut prepared = 0;
    for mut connection in connections {
        let rows = sqlx::raw_sql(
            "SELECT count(*) FROM pg_prepared_statements WHERE statement LIKE '%acemq_%'",
        );
        let row = rows.fetch_one(&mut *connection).await.unwrap();
        prepared += sqlx::Row::get::<i64, _>(&row, 0);
    }
    prepared
}

/// A pool for tests that never connect.
pub(crate) fn nowhere() -> Pool {
    PgPoolOptions::new().connect_lazy("postgres://nowhere").unwrap()
}
