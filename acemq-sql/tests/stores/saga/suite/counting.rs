use acemq::saga::store::{SagaNext, SagaWrite};

use super::*;

// promise: TE-12
#[database::test]
async fn count_selects_saga_and_status_within_limit() {
    let database = Database::create().await;
    let store = database.sagas().await;
    for id in ["1", "2", "3"] {
        insert(&store, id, LEASE).await;
    }
    store.insert(&NewSaga::new("t/1", "t", "x", "{}"), LEASE).await.unwrap();
    let unresolved = SagaWrite::new(SagaStatus::Unresolved, "{}", SagaNext::Never);
    assert!(store.write(&insert(&store, "4", LEASE).await.claim, &unresolved).await.unwrap());
    for (saga, status, limit, count) in [
        ("s", SagaStatus::Running, 100, 3),
        ("s", SagaStatus::Running, 2, 2),
        ("s", SagaStatus::Unresolved, 100, 1),
        ("s", SagaStatus::Waiting, 100, 0),
        ("t", SagaStatus::Running, 100, 1),
    ] {
        assert_eq!(store.count(saga, status, limit).await.unwrap(), count, "{saga} {status}");
    }
}
