//! The databases that the CLI connects to.

use std::time::{Duration, SystemTime};

use acemq::{
    HandlerError, Saga,
    saga::{MemorySagaStore, store::SagaStore as _},
};
use sqlx::{AssertSqlSafe, Connection as _, MySqlConnection, PgConnection, SqliteConnection};
use testkit::{MariaDbDatabase, MySqlDatabase, PostgresDatabase};

use crate::{checkout::no_undo, times::sql_time};

/// The table as a service in another language creates it.
const POSTGRES: &str = "CREATE TABLE acemq_outbox (id VARCHAR(64) PRIMARY KEY, \
    exchange_name VARCHAR(255) NOT NULL, routing_key VARCHAR(255) NOT NULL, body TEXT NOT NULL, \
    body_encoding VARCHAR(16) NOT NULL, content_type VARCHAR(255) NOT NULL, headers TEXT NOT NULL, \
    created_at TIMESTAMPTZ NOT NULL, published_at TIMESTAMPTZ, attempts INTEGER NOT NULL DEFAULT 0, \
    last_error VARCHAR(1000), locked_by VARCHAR(64), locked_until TIMESTAMPTZ)";

/// A private database, written to with plain SQL.
pub(crate) struct Database {
    pub(crate) url: String,
    pub(crate) kind: Kind,
}

pub(crate) enum Kind {
    MariaDb(#[allow(dead_code, reason = "dropped with this")] MariaDbDatabase),
    MySql(#[allow(dead_code, reason = "dropped with this")] MySqlDatabase),
    Postgres(#[allow(dead_code, reason = "dropped with this")] PostgresDatabase),
    Sqlite(#[allow(dead_code, reason = "dropped with this")] tempfile::TempDir),
}

impl Database {
    pub(crate) async fn all() -> Vec<Self> {
        let (mariadb, mysql) = (MariaDbDatabase::create().await, MySqlDatabase::create().await);
        vec![
            Self::sqlite(),
            Self::postgres().await,
            Self { url: mariadb.url().to_owned(), kind: Kind::MariaDb(mariadb) },
            Self { url: mysql.url().to_owned(), kind: Kind::MySql(mysql) },
        ]
    }

    pub(crate) async fn postgres() -> Self {
        let database = PostgresDatabase::create().await;
        Self { url: database.url().to_owned(), kind: Kind::Postgres(database) }
    }

    pub(crate) fn sqlite() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let url = format!("sqlite:{}", folder.path().join("shop.db").display());
        Self { url, kind: Kind::Sqlite(folder) }
    }

    pub(crate) async fn run(&self, sql: &str) {
        let sql = AssertSqlSafe(sql.to_owned());
        match &self.kind {
            Kind::MariaDb(_) | Kind::MySql(_) => {
                let mut connection =
                    MySqlConnection::connect(&self.url).await.expect("a connection");
                sqlx::raw_sql(sql).execute(&mut connection).await.expect("the statement run");
                connection.close().await.expect("the connection closed");
            }
            Kind::Postgres(_) => {
                let mut connection = PgConnection::connect(&self.url).await.expect("a connection");
                sqlx::raw_sql(sql).execute(&mut connection).await.expect("the statement run");
                connection.close().await.expect("the connection closed");
            }
            Kind::Sqlite(_) => {
                let url = format!("{}?mode=rwc", self.url);
                let mut connection = SqliteConnection::connect(&url).await.expect("a connection");
                sqlx::raw_sql(sql).execute(&mut connection).await.expect("the statement run");
                connection.close().await.expect("the connection closed");
            }
        }
    }

    /// Creates the table as the other AceMQ libraries do.
    pub(crate) async fn with_table(&self) {
        let time = match self.kind {
            Kind::Postgres(_) => "TIMESTAMPTZ",
            Kind::MariaDb(_) | Kind::MySql(_) => "DATETIME(6)",
            Kind::Sqlite(_) => "TIMESTAMP",
        };
        self.run(&POSTGRES.replace("TIMESTAMPTZ", time)).await;
        self.with_keys_table().await;
    }

    pub(crate) async fn with_keys_table(&self) {
        let (id, stamp) = match self.kind {
            Kind::Postgres(_) => ("", "TIMESTAMPTZ"),
            Kind::MariaDb(_) => ("COLLATE utf8mb4_nopad_bin", "DATETIME(6)"),
            Kind::MySql(_) => ("COLLATE utf8mb4_0900_bin", "DATETIME(6)"),
            Kind::Sqlite(_) => ("", "TIMESTAMP"),
        };
        let columns = format!("id VARCHAR(255) {id} PRIMARY KEY, stamp {stamp} NOT NULL");
        self.run(&format!("CREATE TABLE acemq_outbox_keys ({columns})")).await;
    }

    /// Adds 300 compensated instances of `order` from 2020, and the later `order/latest`.
    pub(crate) async fn add_saga_history(&self) {
        let store = MemorySagaStore::new();
        let decline = async |(): (), _| Err::<(), _>(HandlerError::from(acemq::fatal("declined")));
        let saga = Saga::durable("order", store.clone()).external_step("pay", decline, no_undo);
        _ = saga.build().expect("a saga").run("1", &()).await.expect("a result");
        let state = store.find("order/1").await.expect("a read").expect("an instance").state;
        let row = |id: &str, at: &str| {
            format!("('order/{id}', 'order', '', 'COMPENSATED', '{state}', 1, 0, '{at}', '{at}')")
        };
        let old =
            (0..300).map(|n| row(&format!("old-{n}"), &format!("2020-01-01 00:00:00.{n:06}")));
        let latest = row("latest", &sql_time(SystemTime::now() - Duration::from_secs(60)));
        self.run(&format!(
            "INSERT INTO acemq_saga (instance, saga, steps, status, state, version, claims, \
             created_at, updated_at) VALUES {}, {latest}",
            Vec::from_iter(old).join(", ")
        ))
        .await;
    }

    /// Adds records for a queue, with bodies numbered from 1.
    pub(crate) async fn add(&self, queue: &str, count: u32) {
        let now = match self.kind {
            Kind::Postgres(_) => "now()",
            Kind::MariaDb(_) | Kind::MySql(_) => "utc_timestamp(6)",
            Kind::Sqlite(_) => "strftime('%Y-%m-%d %H:%M:%f', 'now')",
        };
        let rows: Vec<String> = (1..=count)
            .map(|number| {
                let id = testkit::unique("r");
                format!("('{id}', '', '{queue}', '{number}', 'utf-8', 'application/json', '{{}}', {now})")
            })
            .collect();
        for rows in rows.chunks(500) {
            self.run(&format!(
                "INSERT INTO acemq_outbox (id, exchange_name, routing_key, body, body_encoding, \
                 content_type, headers, created_at) VALUES {}",
                rows.join(", ")
            ))
            .await;
        }
    }
}
