//! What every store does with its table.

use std::{assert_matches, time::Duration};

use acemq::{
    ErrorKind, Result,
    idempotency::{Claim, IdempotencyStore as _},
    outbox::{OutboxStore as _, store::FailedRecord},
    saga::store::{NewSaga, SagaStore as _},
    schema::{SchemaFormat, SchemaRegistry as _},
    streams::StreamCheckpointStore as _,
};

use super::database::{self, Checkpoints, Database, Idempotency, Outbox, Pool, Sagas, Schemas};
use crate::support::{claim, record};

const LEASE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
enum Store {
    Outbox(Outbox),
    Idempotency(Idempotency),
    Sagas(Sagas),
    Checkpoints(Checkpoints),
    Schemas(Schemas),
}

/// The stores have the same methods, but no common trait.
macro_rules! each {
    ($any:expr, $store:ident => $call:expr) => {
        match $any {
            Store::Outbox($store) => $call,
            Store::Idempotency($store) => $call,
            Store::Sagas($store) => $call,
            Store::Checkpoints($store) => $call,
            Store::Schemas($store) => $call,
        }
    };
}

impl Store {
    fn all(pool: &Pool) -> [Self; 5] {
        [
            // The limit is part of the table's definition.
            Self::Outbox(Outbox::new(pool.clone()).max_attempts(7)),
            Self::Idempotency(Idempotency::new(pool.clone())),
            Self::Sagas(Sagas::new(pool.clone())),
            Self::Checkpoints(Checkpoints::new(pool.clone())),
            Self::Schemas(Schemas::new(pool.clone())),
        ]
    }

    fn table(&self, name: &str) -> Result<Self> {
        let mut named = self.clone();
        each!(&mut named, store => *store = store.clone().table(name)?);
        Ok(named)
    }

    fn schema(&self, name: &str) -> Result<Self> {
        let mut named = self.clone();
        each!(&mut named, store => *store = store.clone().schema(name)?);
        Ok(named)
    }

    fn schema_statements(&self) -> Vec<String> {
        each!(self, store => store.schema_statements())
    }

    async fn create(&self) {
        each!(self, store => store.create_table_if_absent().await.unwrap());
    }

    /// Writes and reads, expects an empty table, and leaves one row. Returns the first call's error.
    async fn use_once(&self, pool: &Pool) -> Result<()> {
        match self {
            Self::Outbox(outbox) => {
                assert_eq!(outbox.pending_count().await?, 0);
                let mut transaction = pool.begin().await.unwrap();
                outbox.add_all(&mut transaction, &[record("a"), record("b")]).await.unwrap();
                transaction.commit().await.unwrap();
                let claimed = claim(outbox, 9).await;
                outbox.mark_published(&[claimed[0].claim().clone()]).await.unwrap();
                let failure =
                    FailedRecord::new(claimed[1].claim().clone(), "no queue".to_owned(), LEASE);
                outbox.mark_failed(&[failure]).await.unwrap();
                assert_eq!(outbox.pending_count().await.unwrap(), 1);
                assert_eq!(outbox.purge_published(Duration::ZERO).await.unwrap(), 1);
            }
            Self::Idempotency(store) => {
                let Claim::Owned(lease) = store.try_claim("k").await? else {
                    panic!("a known key")
                };
                store.confirm(&lease).await.unwrap();
                assert_eq!(store.size().await.unwrap(), 1);
                assert_eq!(store.purge_expired().await.unwrap(), 0);
            }
            Self::Sagas(store) => {
                assert_matches!(store.find("s/1").await?, None);
                store
                    .insert(&NewSaga::new("s/1", "s", "x", "{}"), Duration::ZERO)
                    .await
                    .unwrap()
                    .unwrap();
                assert_eq!(store.claim_due("s", "x", 9, LEASE).await.unwrap().len(), 1);
            }
            Self::Checkpoints(store) => {
                assert_eq!(store.load("s", "r").await?, None);
                store.save("s", "r", 1).await.unwrap();
                assert_eq!(store.load("s", "r").await.unwrap(), Some(1));
            }
            Self::Schemas(registry) => {
                let definition = testkit::unique("d");
                let id = registry.register("s", &SchemaFormat::Avro, &definition).await?;
                assert_eq!(registry.by_id(id).await.unwrap().unwrap().definition, definition);
                let versions = registry.versions("s").await.unwrap();
                assert_eq!(
                    Vec::from_iter(versions.iter().map(|it| (it.id, it.version))),
                    [(id, 1)]
                );
            }
        }
        Ok(())
    }
}

// promise: SU-1
#[database::test]
async fn missing_table_error_has_working_ddl() {
    let database = Database::create().await;
    for (n, store) in Store::all(&database.pool).iter().enumerate() {
        let table = format!("shop_{n}");
        let store = store.table(&table).unwrap();
        let error = store.use_once(&database.pool).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
        for statement in store.schema_statements() {
            assert!(error.to_string().contains(&statement), "{error}");
            database.execute(&statement).await;
        }
        store.use_once(&database.pool).await.unwrap();
        store.create().await;
        assert_eq!(database.count(&table).await, 1);
    }
}

// promise: SU-1
#[database::test]
async fn created_table_matches_printed_ddl() {
    let database = Database::create().await;
    let tables: [(_, &[_], _); 5] = [
        ("outbox", &["", "_keys"], "TABLE_due"),
        ("handled", &[""], "TABLE_expiry"),
        ("sagas", &[""], "status"),
        ("places", &[""], "last_offset"),
        ("schemas", &["", "_seq"], "TABLE_fingerprint"),
    ];
    for (store, (name, suffixes, part)) in Store::all(&database.pool).iter().zip(tables) {
        store.table(&format!("made_{name}")).unwrap().create().await;
        for statement in store.table(&format!("printed_{name}")).unwrap().schema_statements() {
            database.execute(&statement).await;
        }
        for suffix in suffixes {
            let made = database.describe(&format!("made_{name}{suffix}")).await;
            assert_eq!(made, database.describe(&format!("printed_{name}{suffix}")).await);
            assert!(!suffix.is_empty() || made.contains(part), "{made}");
        }
    }
    assert_eq!(database.text("last_id", "FROM made_schemas_seq").await.unwrap(), "0");
}

#[database::test]
async fn stores_are_isolated_by_table_and_schema() {
    let database = Database::create().await;
    let (schema, pool) = database.another_schema().await;
    for (n, (default, other)) in
        Store::all(&database.pool).into_iter().zip(Store::all(&pool)).enumerate()
    {
        // The longest name, whose indexes have longer ones.
        let renamed = default.table(&format!("{n:n>50}")).unwrap();
        for store in [default, renamed] {
            store.create().await;
            store.use_once(&database.pool).await.unwrap();
        }
        // The table of the same name in the default schema must not be used.
        let other = other.schema(&schema).unwrap();
        assert_eq!(other.use_once(&pool).await.unwrap_err().kind(), ErrorKind::NotFound);
        other.create().await;
        other.use_once(&pool).await.unwrap();
    }
    assert_eq!(database.count("acemq_outbox").await, 1);
}

// promise: ID-14
#[database::test]
async fn store_rejects_non_identifier_table_or_schema() {
    let name = "handled\"; DROP TABLE orders; --";
    for store in Store::all(&database::nowhere()) {
        for refused in [store.table(name), store.schema(name), store.table(&"n".repeat(51))] {
            assert_eq!(refused.unwrap_err().kind(), ErrorKind::Config);
        }
    }
}

#[database::test]
async fn concurrent_create_table_succeeds_for_every_store() {
    let database = Database::create().await;
    for round in 0..5 {
        let create = async || {
            for (n, store) in Store::all(&database.pool).iter().enumerate() {
                store.table(&format!("store_{n}_{round}")).unwrap().create().await;
            }
        };
        tokio::join!(create(), create(), create(), create());
    }
}
