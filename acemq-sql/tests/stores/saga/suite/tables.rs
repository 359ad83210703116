use acemq::ErrorKind;

use super::*;

#[database::test]
async fn mismatched_saga_table_is_rejected() {
    let database = Database::create().await;
    database
        .execute("CREATE TABLE acemq_saga (instance VARCHAR(255) PRIMARY KEY, state INTEGER)")
        .await;
    let error = Sagas::new(database.pool.clone()).find("s/1").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("saga, steps, status"), "{error}");
    assert!(error.to_string().contains("state is of type"), "{error}");
}
