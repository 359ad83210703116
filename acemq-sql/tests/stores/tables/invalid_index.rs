//! The index that an interrupted `CREATE INDEX CONCURRENTLY` leaves on PostgreSQL.

use sqlx::AssertSqlSafe;
use testkit::logs;

use crate::support::{postgres::Database, record};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn setup_warns_of_invalid_index_until_it_is_rebuilt() {
    let database = Database::create().await;
    let (log, _guard) = logs::of_this_thread();
    let outbox = database.outbox().await;
    database.execute("DROP INDEX acemq_outbox_due").await;
    let mut writer = database.pool.begin().await.unwrap();
    outbox.add(&mut writer, &record("r-1")).await.unwrap();
    let statements = outbox.schema_statements();
    let create = statements.iter().find(|sql| sql.contains("acemq_outbox_due")).unwrap();
    let create = AssertSqlSafe(create.replace("CREATE INDEX", "CREATE INDEX CONCURRENTLY"));
    sqlx::raw_sql(create).execute(&database.impatient_pool().await).await.unwrap_err();
    writer.commit().await.unwrap();

    let cure = "REINDEX INDEX CONCURRENTLY acemq_outbox_due";
    outbox.create_table_if_absent().await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "invalid", cure]).len(), 1);
    database.execute(cure).await;
    outbox.create_table_if_absent().await.unwrap();
    assert_eq!(log.lines_with(&["WARN", "invalid"]).len(), 1);
}
