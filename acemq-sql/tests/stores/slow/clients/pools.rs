//! An adapter's two pools: the client's, and that of `driver::connect`.

use std::time::Duration;

use acemq::{
    ErrorKind,
    consume::{TransactionClaim, TransactionalStore as _},
    idempotency::TypedKey,
    outbox::OutboxStore as _,
};
use acemq_sql::{
    PostgresIdempotency, PostgresOutbox,
    driver::{self, Driver, Tx},
};
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod};
use diesel_async::{
    AsyncPgConnection,
    pooled_connection::{self, AsyncDieselConnectionManager},
};
use testkit::{OwnPostgres, PgBouncer, PostgresDatabase, eventually};

use super::{
    Client, Wrapper,
    program::{SOON, Service, record},
    with_diesel,
};

/// Each store fails on its first use through `pool`, with these words.
async fn assert_refused(url: &str, pool: Pool, words: &[&str]) {
    let own = driver::connect(url).await.unwrap();
    let inbox = pool.inbox(own.clone());
    let outbox = PostgresOutbox::new(own);
    // The stores have validated their tables before they meet the client.
    inbox.create_table_if_absent().await.unwrap();
    outbox.create_table_if_absent().await.unwrap();
    let mut tx = Tx::for_test(&pool).await.unwrap();
    let timer = record("r-2").after(SOON);
    for error in [
        inbox.check().await.unwrap_err(),
        inbox.begin(&TypedKey::untyped("o-1"), SOON).await.map(drop).unwrap_err(),
        outbox.add(&mut tx, &record("r-1")).await.unwrap_err(),
        outbox.set_timer(&mut tx, "idle", &timer).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(words.iter().all(|word| error.to_string().contains(word)), "{error}");
    }
}

// promise: BX-15
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pools_with_different_tables_fail_with_both_names() {
    let database = PostgresDatabase::create().await;
    let other = PostgresDatabase::create().await;
    let url = database.url();
    let name_of = |url: &str| format!("{}.public.acemq_", url.rsplit('/').next().unwrap());

    let in_shop = format!("{url}?options=-csearch_path%3Dshop");
    let direct = driver::connect(url).await.unwrap();
    sqlx::raw_sql("CREATE SCHEMA shop").execute(&direct).await.unwrap();
    assert_refused(url, Pool::pool(&in_shop).await, &[&name_of(url), "no such table"]).await;
    Service::<Pool>::new(&in_shop, &in_shop, "").await;
    assert_refused(url, Pool::pool(&in_shop).await, &[&name_of(url), ".shop.acemq_"]).await;

    Service::<Pool>::new(other.url(), other.url(), "").await;
    let names = [&*name_of(url), &*name_of(other.url())];
    assert_refused(url, Pool::pool(other.url()).await, &names).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pools_on_different_servers_fail() {
    let first = OwnPostgres::start().await;
    let second = OwnPostgres::start().await;
    Service::<Pool>::new(&second.url(), &second.url(), "").await;
    assert_refused(&first.url(), Pool::pool(&second.url()).await, &["server started at"]).await;
}

/// Adds each record in a transaction of its own, beside a direct pool at `url`.
async fn assert_records_are_added<D: Driver>(url: &str, pool: D) {
    let outbox = PostgresOutbox::new(driver::connect(url).await.unwrap());
    outbox.create_table_if_absent().await.unwrap();
    for number in 0..10 {
        let mut tx = pool.begin_transaction().await.unwrap();
        outbox.add(&mut tx, &record(&format!("r-{number}"))).await.unwrap();
        D::release(tx).await.unwrap();
    }
    assert_eq!(outbox.pending_count().await.unwrap(), 10);
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn client_behind_pooler_works_beside_direct_pool() {
    async fn check<C: Client + Driver>() {
        let database = PostgresDatabase::create().await;
        // Each transaction gets a session without prepared statements.
        let settings = [
            "pool_mode = transaction",
            "server_reset_query_always = 1",
            "ignore_startup_parameters = extra_float_digits",
        ];
        let pooler = PgBouncer::in_front_of(database.url(), &settings).await;
        assert_records_are_added(database.url(), C::pool(&pooler.url()).await).await;
    }
    check::<Pool>().await;
    check::<sqlx_postgres_0_8::PgPool>().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pool_that_discards_sessions_adds_records() {
    let database = PostgresDatabase::create().await;
    let recycling_method = RecyclingMethod::Custom("DISCARD ALL".to_owned());
    let config = ManagerConfig { recycling_method };
    let manager =
        Manager::from_config(database.url().parse().unwrap(), tokio_postgres::NoTls, config);
    assert_records_are_added(database.url(), Pool::builder(manager).build().unwrap()).await;
}

/// Such a connection stays open until its statement has ended.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn timeout_ends_statement_on_diesel_connection_from_client() {
    let database = PostgresDatabase::create().await;
    let mut config = pooled_connection::ManagerConfig::default();
    config.custom_setup = Box::new(|url| {
        Box::pin(async move {
            let (client, connection) =
                tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
            tokio::spawn(connection);
            AsyncPgConnection::try_from(client).await
        })
    });
    let manager = AsyncDieselConnectionManager::new_with_config(database.url(), config);
    let pool = with_diesel::Pool::builder(manager).build().unwrap();
    let own = driver::connect(database.url()).await.unwrap();
    let mut inbox = PostgresIdempotency::new(own).driver(pool);
    inbox.create_table_if_absent().await.unwrap();
    let limit = Duration::from_millis(200);
    inbox.set_handler_timeout(limit);

    let claim = inbox.begin(&TypedKey::untyped("o-1"), SOON).await.unwrap().unwrap();
    let TransactionClaim::Owned(mut transaction) = claim else { panic!("a new key") };
    let sleep = with_diesel::Pool::run(&mut transaction, "SELECT pg_sleep(600)", Wrapper::Bare);
    tokio::time::timeout(limit, sleep).await.unwrap_err();
    drop(transaction);
    eventually("the key is free", SOON, async || {
        matches!(
            inbox.begin(&TypedKey::untyped("o-1"), limit).await.unwrap().unwrap(),
            TransactionClaim::Owned(_)
        )
    })
    .await;
}

#[tokio::test]
async fn connection_string_that_sqlx_cannot_read_names_the_fix() {
    for text in ["host=db user=shop password=secret", "postgres://shop:secret@a:5432,b:5432/shop"] {
        let error = driver::connect(text).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains("URL with one host"), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}
