//! A table that is shared with clients that count their ids: AceMQ for Java, and acemq 0.1.

use super::{
    avro,
    database::{self, Database},
    id_of, insert_statement, known, versions,
};

/// Registers a schema as those clients do.
async fn register_counted(database: &Database, definition: &str, time: &str) {
    let increment = "UPDATE acemq_schema_registry_seq SET last_id = last_id + 1 WHERE only_row = 1";
    database.execute(increment).await;
    let id = "(SELECT last_id FROM acemq_schema_registry_seq WHERE only_row = 1)";
    database.execute(&insert_statement(id, definition, &format!("'{time}'"))).await;
}

// promise: SR-1
#[database::test]
async fn counted_ids_stay_and_continue_beside_new_ones() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    register_counted(&database, "first", "2020-01-01 00:00:00").await;
    assert_eq!(avro(&registry, "another.Subject", "first").await.unwrap(), 1);
    let second = avro(&registry, "s", "second").await.unwrap();
    assert_eq!(second, id_of("second"));
    assert!(i32::try_from(second).is_ok(), "Java reads an int");

    register_counted(&database, "third", "2100-01-01 00:00:00").await;
    assert_eq!(avro(&registry, "s", "third").await.unwrap(), 2);
    assert_eq!(known(&registry, 2).await.unwrap().version, 3);
    assert_eq!(versions(&registry, "s").await, [(1, 1), (second, 2), (2, 3)]);
}

#[database::test]
async fn counted_ids_with_equal_times_rank_by_id() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    for definition in ["c", "b", "a"] {
        register_counted(&database, definition, "2020-01-01 00:00:00").await;
    }
    assert_eq!(versions(&registry, "s").await, [(1, 1), (2, 2), (3, 3)]);
}

/// On SQLite, JDBC writes a `T` between date and time, which sorts after a space.
#[database::test]
async fn times_in_another_notation_rank_by_their_value() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    register_counted(&database, "first", "2020-01-01T08:00:00").await;
    register_counted(&database, "second", "2020-01-01 09:00:00").await;
    assert_eq!(versions(&registry, "s").await, [(1, 1), (2, 2)]);
}

#[database::test]
async fn registration_without_counter_table_succeeds() {
    let database = Database::create().await;
    database.schemas().await;
    database.execute("DROP TABLE acemq_schema_registry_seq").await;
    let registry = database::Schemas::new(database.pool.clone());
    assert_eq!(avro(&registry, "s", "d").await.unwrap(), id_of("d"));
    // Setup adds it again for the others.
    registry.create_table_if_absent().await.unwrap();
    register_counted(&database, "e", "2020-01-01 00:00:00").await;
    assert_eq!(known(&registry, 1).await.unwrap().definition, "e");
}
