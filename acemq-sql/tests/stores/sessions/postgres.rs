//! `search_path` and roles.

use std::time::Duration;

use acemq::{Saga, outbox::OutboxStore as _, saga::StepContext};
use acemq_sql::PostgresTx;
use testkit::eventually;

use crate::support::{
    postgres::{self as database, Database, Outbox, Sagas},
    record,
};

const SOON: Duration = Duration::from_secs(30);
const NOW: Duration = Duration::ZERO;

async fn outbox_after(database: &Database, statement: &'static str) -> Outbox {
    let outbox = Outbox::new(database.pool_after(statement).await);
    outbox.create_table_if_absent().await.unwrap();
    outbox
}

// promise: BX-5
#[database::test]
async fn search_path_from_after_connect_gives_each_table_one_leader() {
    for has_public_outbox in [false, true] {
        let database = Database::create().await;
        database.execute("CREATE SCHEMA shop; CREATE SCHEMA billing").await;
        let first = match has_public_outbox {
            true => database.outbox().await,
            false => outbox_after(&database, "SET search_path = shop").await,
        };
        let billing = outbox_after(&database, "SET search_path = billing").await;

        let _first = first.lead(NOW).await.unwrap().expect("the first service leads");
        let _second = billing.lead(NOW).await.unwrap().expect("the second service leads");
        let by_name = Outbox::new(database.pool.clone()).schema("billing").unwrap();
        for rival in [first, billing, by_name] {
            assert!(rival.lead(NOW).await.unwrap().is_none());
        }
    }
}

// promise: BX-5
#[database::test]
async fn leader_and_leader_of_previous_release_exclude_each_other() {
    const LOCK: &str = "SELECT pg_try_advisory_xact_lock((x'6163656c'::bigint << 32) \
        + (SELECT oid::bigint FROM pg_class WHERE relname = 'acemq_outbox'))";
    for setting in ["SET search_path = public", "SET search_path = shop"] {
        let database = Database::create().await;
        database.execute("CREATE SCHEMA shop").await;
        let outbox = outbox_after(&database, setting).await;
        let mut earlier = database.pool.begin().await.unwrap();
        let mut earlier_leads =
            async || -> bool { sqlx::query_scalar(LOCK).fetch_one(&mut *earlier).await.unwrap() };

        let lock = outbox.lead(NOW).await.unwrap().unwrap();
        assert!(!earlier_leads().await);
        lock.release().await;
        eventually("the previous release takes over", SOON, earlier_leads).await;
        assert!(outbox.lead(NOW).await.unwrap().is_none());
        earlier.rollback().await.unwrap();
        assert!(outbox.lead(SOON).await.unwrap().is_some());
    }
}

/// Runs a saga whose step selects a tenant, and returns the reason if it fails.
async fn failure_under(store: Sagas, setting: &'static str) -> Option<String> {
    let step = async move |(): (), _: StepContext, tx: &mut PostgresTx| {
        sqlx::raw_sql(setting).execute(&mut **tx).await?;
        anyhow::Ok(())
    };
    let saga = Saga::durable("order", store).transactional_step("book", step).build().unwrap();
    let result = saga.run(&testkit::unique("o"), &()).await.unwrap();
    result.failure().map(|failure| failure.reason())
}

#[database::test]
async fn tenant_search_path_fails_with_advice_that_works() {
    const TENANT: &str = "SET LOCAL search_path = tenant";
    const ADVICE: &str = "set the store's `schema`";
    let database = Database::create().await;
    let store = database.sagas().await;
    let reason = failure_under(store.clone(), TENANT).await.unwrap();
    assert!(reason.contains(ADVICE), "{reason}");
    assert_eq!(failure_under(store.schema("public").unwrap(), TENANT).await, None);

    let add = async |outbox: &Outbox, setting: &'static str| {
        let mut tx = database.pool.begin().await.unwrap();
        sqlx::raw_sql(setting).execute(&mut *tx).await.unwrap();
        outbox.add(&mut tx, &record("placed")).await
    };
    let outbox = database.outbox().await;
    add(&outbox, "SELECT 1").await.unwrap();
    let error = add(&outbox, TENANT).await.unwrap_err();
    assert!(error.to_string().contains(ADVICE), "{error}");
    add(&outbox.schema("public").unwrap(), TENANT).await.unwrap();
}

#[database::test]
async fn tenant_role_fails_with_advice_that_works() {
    // The test's user may take this role, which has no privilege on that user's tables.
    const TENANT: &str = "SET LOCAL ROLE pg_database_owner";
    let database = Database::create().await;
    let store = database.sagas().await;
    let reason = failure_under(store.clone(), TENANT).await.unwrap();
    assert!(reason.contains("SELECT and UPDATE") && reason.contains("role"), "{reason}");
    database.execute("GRANT SELECT, UPDATE ON acemq_saga TO pg_database_owner").await;
    assert_eq!(failure_under(store, TENANT).await, None);
}
