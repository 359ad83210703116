//! Behaviour specific to MySQL and MariaDB.

use acemq::{
    ErrorKind,
    schema::{SchemaFormat, SchemaRegistry},
};

use super::database::{self, Database, OUR_COLLATION, Schemas};

#[database::test]
async fn loose_collation_keeps_subjects_distinct() {
    let database = Database::create().await;
    let registry = Schemas::new(database.pool.clone());
    for statement in registry.schema_statements() {
        let ours = OUR_COLLATION;
        database.execute(&statement.replace(ours, "COLLATE=utf8mb4_general_ci")).await;
    }
    let subjects = ["a", "A", "a ", "á"];
    for subject in subjects {
        registry.register(subject, &SchemaFormat::Avro, subject).await.unwrap();
    }
    for subject in subjects {
        let latest = registry.latest(subject).await.unwrap().unwrap();
        assert_eq!((&*latest.definition, latest.version), (subject, 1), "{subject}");
        assert_eq!(registry.by_id(latest.id).await.unwrap().unwrap(), latest);
    }
}

#[database::test]
async fn definition_over_column_size_is_rejected() {
    let database = Database::create().await;
    let registry = Schemas::new(database.pool.clone());
    for statement in registry.schema_statements() {
        database.execute(&statement.replace("LONGTEXT", "TEXT")).await;
    }
    let lenient = database.pool_after("SET SESSION sql_mode = ''").await;
    let registry = Schemas::new(lenient);
    let avro = SchemaFormat::Avro;
    let error = registry.register("s", &avro, &"ü".repeat(33_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TooLarge);
    assert!(error.to_string().contains("65535"), "{error}");
    registry.register("s", &avro, &"x".repeat(65_535)).await.unwrap();
}
