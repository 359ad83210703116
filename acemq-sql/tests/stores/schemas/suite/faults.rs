use std::time::{Duration, Instant};

use acemq::{
    ErrorKind,
    schema::{SchemaId, SchemaRegistry},
};

use super::{
    avro,
    database::{self, Database, Schemas},
    id_of, insert_statement, known, versions,
};

#[database::test]
async fn unreachable_registry_is_transient_error() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    avro(&registry, "s", "d").await.unwrap();
    database.pool.close().await;
    let id = SchemaId::new(1).unwrap();
    for error in [
        registry.by_id(id).await.unwrap_err(),
        registry.latest("s").await.unwrap_err(),
        avro(&registry, "s", "d").await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::Store, "{error}");
        assert!(error.is_transient());
        // The database's message appears once, and its error is available for downcasting.
        testkit::said_once(&error);
        assert!(error.get_ref().unwrap().is::<sqlx::Error>());
    }
}

#[database::test]
async fn works_with_one_connection_and_no_prepared_cache() {
    let database = Database::create().await;
    database.schemas().await;
    let unprepared = database.pool_without_prepared_statements().await;
    for (n, pool) in (1..).zip([database.pool_of_one().await, unprepared.clone()]) {
        let registry = Schemas::new(pool);
        for _ in 0..2 {
            let id = avro(&registry, "s", &format!("d{n}")).await.unwrap();
            assert_eq!(known(&registry, id).await.unwrap().version, n);
        }
        assert_eq!(versions(&registry, "s").await.len(), n as usize);
    }
    assert_eq!(database::prepared_statements(&unprepared).await, 0);
}

#[database::test]
async fn lock_timeout_is_transient() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    let impatient = Schemas::new(database.impatient_pool().await);
    let first = avro(&impatient, "s", "1").await.unwrap();
    let mut open = database.pool.begin().await.unwrap();
    let insert = insert_statement(&id_of("2").to_string(), "2", "'2026-09-26 00:00:00'");
    sqlx::query(sqlx::AssertSqlSafe(insert)).execute(&mut *open).await.unwrap();
    let error = avro(&impatient, "s", "2").await.unwrap_err();
    assert!(error.is_transient(), "{error}");
    // Existing schemas can still be read and registered.
    assert_eq!(avro(&impatient, "s", "1").await.unwrap(), first);
    assert_eq!(known(&impatient, first).await.unwrap().definition, "1");
    open.rollback().await.unwrap();
    assert_eq!(avro(&registry, "s", "2").await.unwrap(), id_of("2"));
}

/// The network is slow enough that each cancellation hits a different step.
#[database::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_register_keeps_connection_and_version_order() {
    let database = Database::create().await;
    database.schemas().await;
    let (proxy, pool) = database.distant_pool().await;
    if let Some(proxy) = &proxy {
        proxy.delay(Duration::from_millis(8));
    }
    let registry = Schemas::new(pool);
    for step in 0..16 {
        let patience = Duration::from_millis(step * 8 + 4);
        let definition = format!("d{step}");
        let _ = tokio::time::timeout(patience, avro(&registry, "s", &definition)).await;
        let begun = Instant::now();
        let id = avro(&registry, "s", &definition)
            .await
            .unwrap_or_else(|error| panic!("after {step} steps: {error}"));
        assert_eq!(u64::from(known(&registry, id).await.unwrap().version), step + 1);
        assert!(begun.elapsed() < Duration::from_secs(10), "after {step} steps");
    }
}
