use acemq::{ErrorKind, saga::SagaWorkerState};

use super::*;

// promise: SG-7
#[database::test]
async fn database_outage_is_store_error_and_worker_state() {
    let database = Database::create().await;
    let store = database.sagas().await;
    let saga = three_steps(store);
    database.pool.close().await;
    let error = saga.run("o-1", &1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Store);
    assert!(error.to_string().contains("may or may not have been created"), "{error}");
    let worker = saga.worker().start();
    let mut states = worker.states();
    let failing = states.wait_for(|state| matches!(state, SagaWorkerState::Failing { .. }));
    tokio::time::timeout(SOON, failing).await.unwrap().unwrap();
    worker.close().await.unwrap();
}

#[database::test]
async fn works_with_one_connection_and_no_prepared_cache() {
    let database = Database::create().await;
    let outbox = database.outbox().await;
    database.sagas().await;
    let unprepared = database.pool_without_prepared_statements().await;
    for (n, pool) in [database.pool_of_one().await, unprepared.clone()].into_iter().enumerate() {
        let store = Sagas::new(pool.clone()).outbox(Outbox::new(pool));
        let saga = three_steps(store.clone());
        let id = format!("o-{n}");
        assert_eq!(saga.run(&id, &1).await.unwrap().output(), Some(&4));
        let held = insert(&store, &id, LEASE).await;
        let mut write = acemq::saga::store::SagaWrite::new(
            SagaStatus::Running,
            "{}",
            acemq::saga::store::SagaNext::Never,
        );
        write.records = vec![crate::support::record(&id)];
        assert!(store.write(&held.claim, &write).await.unwrap());
    }
    assert_eq!(database::prepared_statements(&unprepared).await, 0);
    drop(outbox);
}

#[database::test]
async fn step_values_round_trip_exactly() {
    let database = Database::create().await;
    let store = database.sagas().await;
    let same = async |given: (String, f64, u128), _: StepContext| anyhow::Ok(given);
    let saga = Saga::durable("order", store).external_action("a", same).pivot();
    let saga = saga.external_action("b", same).build().unwrap();
    let texts = ["", "it's \\ \"gone\"\u{0}\u{1}", "grüße 漢字 🦀", &"x".repeat(300_000)];
    for (n, text) in texts.into_iter().enumerate() {
        let given = (text.to_owned(), 0.1 + 0.2, u128::MAX);
        let result = saga.run(&format!("o-{n}"), &given).await.unwrap();
        assert_eq!(result.into_result().unwrap(), given);
    }
}
