//! Servers whose settings are not the defaults.

use std::time::{Duration, SystemTime};

use acemq::{
    ErrorKind,
    consume::{TransactionClaim, TransactionalStore},
    idempotency::{IdempotencyStore, TypedKey},
    outbox::OutboxStore,
    saga::store::SagaStore,
};
use acemq_sql::{MySqlIdempotency, MySqlOutbox, MySqlSagaStore, PostgresOutbox};
use sqlx::{MySqlPool, PgPool, mysql::MySqlPoolOptions};
use testkit::{
    MariaDbDatabase, MySqlDatabase, OwnMySql, OwnPostgres, PostgresDatabase, eventually, unique,
};

use super::{SOON, add, create_tables, execute, exercise};
use crate::support::{claim, ids, record};

const DOTNET: &str = "CREATE TABLE acemq_outbox (id text PRIMARY KEY, exchange text DEFAULT '', \
    routing_key text DEFAULT 'orders', type text DEFAULT 'placed', payload text DEFAULT '{}', \
    correlation_id text, causation_id text, attempts integer NOT NULL DEFAULT 0, last_error text, \
    published integer NOT NULL DEFAULT 0, leased_until timestamp, created_at timestamp NOT NULL)";

async fn set_for_database(pool: &PgPool, setting: &str) {
    let name = pool.connect_options().get_database().unwrap().to_owned();
    execute(pool, &format!("ALTER DATABASE {name} SET {setting}")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn dotnet_outbox_outside_utc_keeps_leases_and_age() {
    let database = PostgresDatabase::create().await;
    let pool = PgPool::connect(database.url()).await.unwrap();
    execute(&pool, DOTNET).await;
    for zone in ["America/New_York", "Asia/Tokyo", "-7"] {
        set_for_database(&pool, &format!("timezone = '{zone}'")).await;
        // Npgsql's session is in the database's zone, and sends times with a zone.
        let dotnet = async |sql: &str| {
            let sql = sqlx::AssertSqlSafe(format!("SET LOCAL timezone = '{zone}'; {sql}"));
            sqlx::raw_sql(sql).execute(&pool).await.unwrap().rows_affected()
        };
        dotnet(
            "TRUNCATE acemq_outbox; INSERT INTO acemq_outbox (id, created_at, leased_until) VALUES \
             ('held', now(), now() + interval '10 min'), \
             ('expired', now() - interval '11 min', now() - interval '1 min')",
        )
        .await;
        let outbox = PostgresOutbox::new(pool.clone());
        assert_eq!(outbox.inspect(None).await.unwrap().warnings, [""; 0]);
        let is_its_age = |age: Duration| age.abs_diff(Duration::from_secs(660)) < SOON;
        let counts = outbox.counts().await.unwrap();
        assert!(counts.claimed == 1 && is_its_age(counts.oldest.unwrap()), "{zone}: {counts:?}");

        let claimed = claim(&outbox, 9).await;
        assert_eq!(ids(&claimed), ["expired"], "{zone}");
        let created_at = claimed[0].content().unwrap().created_at();
        assert!(is_its_age(SystemTime::now().duration_since(created_at).unwrap()), "{zone}");
        let leased = "SELECT FROM acemq_outbox \
            WHERE leased_until BETWEEN now() AND now() + interval '2 min'";
        assert_eq!(dotnet(leased).await, 1, "{zone}");

        outbox.mark_published(&[claimed[0].claim().clone()]).await.unwrap();
        assert_eq!(outbox.purge_published(SOON * 20).await.unwrap(), 0, "{zone}");
        assert_eq!(outbox.purge_published(SOON).await.unwrap(), 1, "{zone}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn dotnet_outbox_warns_of_assumed_time_zone() {
    let server = OwnPostgres::start().await;
    let owner = PgPool::connect(&server.url()).await.unwrap();
    execute(&owner, &format!("{DOTNET}; CREATE USER relay")).await;
    execute(&owner, "ALTER SYSTEM SET timezone = 'Asia/Tokyo'").await;
    execute(&owner, "ALTER ROLE relay SET work_mem = '8MB'").await;
    let log_timezone = sqlx::query_scalar("SHOW log_timezone").fetch_one(&owner).await.unwrap();
    let relay = PgPool::connect(&server.url().replace("acemq_test@", "relay@")).await.unwrap();
    let warnings = async |pool: &PgPool| {
        PostgresOutbox::new(pool.clone()).inspect(None).await.unwrap().warnings
    };
    for (pool, zone) in [(&owner, "Asia/Tokyo".to_owned()), (&relay, log_timezone)] {
        let [warning] = warnings(pool).await.try_into().unwrap();
        assert!(warning.contains(&format!("timezone is {zone};")), "{warning}");
    }
    execute(&owner, "ALTER ROLE relay SET timezone = 'Asia/Tokyo'").await;
    assert_eq!(warnings(&relay).await, [""; 0]);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn mark_survives_concurrent_update_at_high_isolation() {
    for level in ["repeatable read", "serializable"] {
        let database = PostgresDatabase::create().await;
        let owner = PgPool::connect(database.url()).await.unwrap();
        set_for_database(&owner, &format!("default_transaction_isolation = '{level}'")).await;
        let pool = PgPool::connect(database.url()).await.unwrap();
        let outbox = PostgresOutbox::new(pool.clone());
        outbox.create_table_if_absent().await.unwrap();
        add(&pool, &outbox, 1).await;
        let claims = [claim(&outbox, 1).await[0].claim().clone()];

        let mut other = owner.begin().await.unwrap();
        sqlx::query("UPDATE acemq_outbox SET attempts = 1").execute(&mut *other).await.unwrap();
        let (marked, ()) = tokio::join!(outbox.mark_published(&claims), async {
            let waiting = "SELECT FROM pg_stat_activity \
                WHERE datname = current_database() AND wait_event_type = 'Lock'";
            let waits =
                async || sqlx::query(waiting).fetch_optional(&owner).await.unwrap().is_some();
            eventually("the mark waits", SOON, waits).await;
            other.commit().await.unwrap();
        });
        marked.unwrap();
        assert_eq!(outbox.pending_count().await.unwrap(), 0);
    }
}

#[tokio::test]
#[ignore = "needs MariaDB and MySQL"]
async fn mysql_without_autocommit_allows_only_transactions() {
    let (mysql, mariadb) = (MySqlDatabase::create().await, MariaDbDatabase::create().await);
    for url in [mysql.url(), mariadb.url()] {
        let pool = MySqlPoolOptions::new().after_connect(|connection, _| {
            let set = sqlx::raw_sql("SET autocommit = 0");
            Box::pin(async move { set.execute(connection).await.map(drop) })
        });
        let pool = pool.connect(url).await.unwrap();
        let error = MySqlOutbox::new(pool.clone()).create_table_if_absent().await.unwrap_err();
        assert!(error.to_string().contains("autocommit=0"), "{error}");
        pool.close().await;

        create_tables(&MySqlPool::connect(url).await.unwrap()).await;
        let pool = pool.options().clone().connect(url).await.unwrap();
        assert_only_transactions_work(&pool, "autocommit=0").await;
        pool.close().await;
    }
}

#[tokio::test]
#[ignore = "needs MySQL"]
async fn mysql_statement_binlog_allows_only_transactions() {
    let server = OwnMySql::start();
    let root = MySqlPool::connect(&server.root_url()).await.unwrap();
    execute(&root, "SET GLOBAL binlog_format = STATEMENT").await;
    let pool = MySqlPool::connect(&server.url()).await.unwrap();
    create_tables(&pool).await;
    assert_only_transactions_work(&pool, "binlog_format=STATEMENT").await;
    exercise("Schemas", &pool).await.unwrap();

    execute(&root, "SET GLOBAL binlog_format = MIXED").await;
    let outbox = MySqlOutbox::new(MySqlPool::connect(&server.url()).await.unwrap());
    assert_eq!(ids(&claim(&outbox, 9).await), ["a"]);
}

async fn assert_only_transactions_work(pool: &MySqlPool, setting: &str) {
    let (outbox, keys) = (MySqlOutbox::new(pool.clone()), MySqlIdempotency::new(pool.clone()));
    outbox.create_table_if_absent().await.unwrap();
    outbox.statement(&record("a")).await.unwrap();
    TransactionalStore::check(&keys).await.unwrap();
    let claim = keys.begin(&TypedKey::untyped(unique("k")), SOON).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut transaction) = claim else { unreachable!() };
    outbox.add(&mut transaction, &record("a")).await.unwrap();
    keys.commit(transaction).await.unwrap();

    for refused in [
        outbox.inspect(None).await.map(drop),
        outbox.claim_batch(1, SOON).await.map(drop),
        IdempotencyStore::check(&keys).await,
        MySqlSagaStore::new(pool.clone()).check().await,
        exercise("Checkpoints", pool).await,
    ] {
        let error = refused.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(setting), "{error}");
    }
}
