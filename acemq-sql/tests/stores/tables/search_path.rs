//! A second service whose `search_path` also reaches the first one's tables.

use acemq::outbox::OutboxStore as _;
use sqlx::postgres::PgPoolOptions;
use testkit::logs;

use crate::support::{
    postgres::{Database, Idempotency, Outbox},
    record,
};

// promise: SU-5
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn table_of_later_schema_is_used_with_warning_until_schema_is_set() {
    let database = Database::create().await;
    let (log, _guard) = logs::of_this_thread();
    let first = database.outbox().await;
    database.idempotency().await;
    database.execute("CREATE SCHEMA billing").await;
    let url = format!("{}?options=-csearch_path%3Dbilling,public", database.url());
    let pool = PgPoolOptions::new().max_connections(1).connect(&url).await.unwrap();
    let add = async |outbox: &Outbox, id| {
        outbox.create_table_if_absent().await.unwrap();
        let mut transaction = pool.begin().await.unwrap();
        outbox.add(&mut transaction, &record(id)).await.unwrap();
        transaction.commit().await.unwrap();
    };

    // A running release may be using the table that was found.
    add(&Outbox::new(pool.clone()), "found").await;
    Idempotency::new(pool.clone()).create_table_if_absent().await.unwrap();
    assert_eq!(database.count("pg_tables WHERE schemaname = 'billing'").await, 0);
    for table in ["acemq_outbox", "acemq_outbox_keys", "acemq_idempotency"] {
        let words = ["WARN", &format!("public.{table},"), &format!("billing.{table}"), "`schema`"];
        assert_eq!(log.lines_with(&words).len(), 1, "{table}");
    }

    add(&Outbox::new(pool.clone()).schema("public").unwrap(), "shared").await;
    add(&Outbox::new(pool.clone()).schema("billing").unwrap(), "own").await;
    Outbox::new(pool.clone()).create_table_if_absent().await.unwrap();
    assert_eq!(first.pending_count().await.unwrap(), 2);
    assert_eq!(database.count("billing.acemq_outbox").await, 1);
    assert_eq!(log.lines_with(&["WARN", "acemq_sql"]).len(), 3);
}
