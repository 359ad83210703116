//! The errors that only MariaDB's settings can cause.

use acemq::consume::Transactional as _;

use super::database::{self, Database};

#[database::test]
async fn full_temporary_table_is_not_an_outage() {
    let database = Database::create().await;
    let pool =
        database.pool_after("SET tmp_memory_table_size = 0, tmp_disk_table_size = 1024").await;
    let query = "SELECT count(*) FROM (SELECT DISTINCT md5(seq) FROM seq_1_to_100000) AS hashes";
    let error = sqlx::raw_sql(query).execute(&pool).await.unwrap_err();
    assert!(error.to_string().contains("1114"), "{error}");
    assert!(!database.idempotency().await.is_contention(&error), "{error}");
}
