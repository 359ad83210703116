//! `create_table_if_absent` beside other replicas.

use std::time::Duration;

use acemq::Result;
use futures_util::future::join_all;
use sqlx::Transaction;
use testkit::logs;
use tokio::time::timeout;

use super::database::{self, Checkpoints, Database, Db, Idempotency, Outbox, Pool, Sagas, Schemas};

pub(super) const SOON: Duration = Duration::from_secs(60);

const TABLES: [&str; 7] = [
    "acemq_outbox",
    "acemq_outbox_keys",
    "acemq_idempotency",
    "acemq_saga",
    "acemq_stream_checkpoint",
    "acemq_schema_registry",
    "acemq_schema_registry_seq",
];

async fn set_up(pool: &Pool) -> Result<()> {
    Outbox::new(pool.clone()).create_table_if_absent().await?;
    Idempotency::new(pool.clone()).create_table_if_absent().await?;
    Sagas::new(pool.clone()).create_table_if_absent().await?;
    Checkpoints::new(pool.clone()).create_table_if_absent().await?;
    Schemas::new(pool.clone()).create_table_if_absent().await
}

/// A transaction that holds a writer's lock on each of the tables, like a slow handler.
pub(super) async fn writing(pool: &Pool, tables: &[&str]) -> Transaction<'static, Db> {
    let mut transaction = pool.begin().await.unwrap();
    for table in tables {
        let delete = sqlx::AssertSqlSafe(format!("DELETE FROM {table} WHERE 1 = 0"));
        sqlx::raw_sql(delete).execute(&mut *transaction).await.unwrap();
    }
    transaction
}

// promise: SU-3
#[database::test]
async fn complete_tables_are_not_locked() {
    let database = Database::create().await;
    let (log, _guard) = logs::of_this_thread();
    set_up(&database.pool).await.unwrap();
    let statements = log.lines_with(&["acemq_sql", "creating"]);

    let mut handler = writing(&database.pool, &TABLES).await;
    let register = sqlx::raw_sql("UPDATE acemq_schema_registry_seq SET last_id = last_id + 1");
    assert_eq!(register.execute(&mut *handler).await.unwrap().rows_affected(), 1);
    timeout(SOON, set_up(&database.impatient_pool().await)).await.unwrap().unwrap();
    assert!(statements.len() > TABLES.len(), "{statements:?}");
    assert_eq!(log.lines_with(&["acemq_sql", "creating"]), statements);
    handler.rollback().await.unwrap();
}

// promise: SU-3
#[database::test]
async fn replicas_start_together_on_empty_database() {
    let database = Database::create().await;
    // The first to finish starts a handler, which runs until all have started.
    let replica = async |_| {
        let pool = database.pool_of_one().await;
        set_up(&pool).await.unwrap();
        writing(&pool, if database.allows_concurrent_writers() { &TABLES } else { &[] }).await
    };
    for handler in timeout(SOON, join_all((0..4).map(replica))).await.unwrap() {
        handler.rollback().await.unwrap();
    }

    let migrated = Database::create().await;
    let pool = &migrated.pool;
    let statements = [
        Outbox::new(pool.clone()).schema_statements(),
        Idempotency::new(pool.clone()).schema_statements(),
        Sagas::new(pool.clone()).schema_statements(),
        Checkpoints::new(pool.clone()).schema_statements(),
        Schemas::new(pool.clone()).schema_statements(),
    ];
    for statement in statements.concat() {
        migrated.execute(&statement).await;
    }
    for table in TABLES {
        assert_eq!(database.describe(table).await, migrated.describe(table).await);
        assert_eq!(database.count(table).await, migrated.count(table).await, "{table}");
    }
}
