//! Adding an index beside other replicas. On MySQL, every index is part of `CREATE TABLE`.

use std::cell::Cell;

use acemq::{ErrorKind, outbox::OutboxStore as _};
use testkit::unique;
use tokio::time::timeout;

use super::{
    database::{self, Database, Outbox},
    setup::{SOON, writing},
};
use crate::support::record;

// promise: SU-3
#[database::test]
async fn missing_index_of_busy_table_is_named_and_fails_no_writer() {
    let database = Database::create().await;
    let running = database.outbox().await;
    database.execute("DROP INDEX acemq_outbox_due").await;
    let pool = match database.allows_concurrent_writers() {
        true => database.pool_of_one().await,
        false => database.impatient_pool().await,
    };
    let starting = Outbox::new(pool);
    let handler = writing(&database.pool, &["acemq_outbox"]).await;

    let has_ended = Cell::new(false);
    let create = async {
        let created = starting.create_table_if_absent().await;
        has_ended.set(true);
        created
    };
    let other_handlers = async {
        let mut added = 0;
        while database.allows_concurrent_writers() && !has_ended.get() {
            let mut transaction = database.pool.begin().await.unwrap();
            running.add(&mut transaction, &record(&unique("o"))).await.unwrap();
            transaction.commit().await.unwrap();
            added += 1;
        }
        added
    };
    let both = async { tokio::join!(create, other_handlers) };
    let (created, added) = timeout(SOON, both).await.unwrap();
    let error = created.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout, "{error}");
    assert!(error.to_string().starts_with("cannot create index acemq_outbox_due "), "{error}");
    assert!(error.to_string().contains("CREATE INDEX"), "{error}");
    assert_eq!(running.pending_count().await.unwrap(), added);

    handler.rollback().await.unwrap();
    assert!(!database.describe("acemq_outbox").await.contains("TABLE_due"));
    starting.create_table_if_absent().await.unwrap();
    assert!(database.describe("acemq_outbox").await.contains("TABLE_due"));
}
