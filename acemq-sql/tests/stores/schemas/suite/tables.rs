use acemq::ErrorKind;

use super::{
    avro,
    database::{self, Database, Schemas},
    id_of, known, versions,
};

// promise: SU-1
#[database::test]
async fn missing_table_error_has_working_ddl() {
    let database = Database::create().await;
    let registry = Schemas::new(database.pool.clone()).table("shop_schemas").unwrap();
    let error = avro(&registry, "s", "d").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound, "{error}");
    for statement in registry.schema_statements() {
        let is_table = statement.starts_with("CREATE TABLE");
        assert!(!is_table || error.to_string().contains(&statement), "{error}");
        database.execute(&statement).await;
    }
    assert_eq!(avro(&registry, "s", "d").await.unwrap(), id_of("d"));
    registry.create_table_if_absent().await.unwrap();
    assert_eq!(avro(&registry, "s", "e").await.unwrap(), id_of("e"));
}

// promise: SU-1
#[database::test]
async fn created_registry_tables_match_printed_ddl() {
    let database = Database::create().await;
    let [made, printed] = ["made_schemas", "printed_schemas"]
        .map(|table| Schemas::new(database.pool.clone()).table(table).unwrap());
    made.create_table_if_absent().await.unwrap();
    for statement in printed.schema_statements() {
        database.execute(&statement).await;
    }
    for suffix in ["", "_seq"] {
        let made = database.describe(&format!("made_schemas{suffix}")).await;
        assert_eq!(made, database.describe(&format!("printed_schemas{suffix}")).await);
    }
    assert!(database.describe("made_schemas").await.contains("TABLE_fingerprint"));
    assert_eq!(database.text("last_id", "FROM made_schemas_seq").await.unwrap(), "0");
}

#[database::test]
async fn foreign_table_is_rejected_naming_columns() {
    let database = Database::create().await;
    let registry = database.schemas().await;
    drop(registry);
    for (table, ours, other, fault) in [
        ("python", ", registered_at ", ", version INTEGER NOT NULL, registered_at ", ": version"),
        (
            "ruby",
            ", registered_at ",
            ", schema_version INTEGER NOT NULL, registered_at ",
            ": schema_",
        ),
        ("a", "fingerprint VARCHAR(64) NOT NULL, ", "", "missing: fingerprint"),
        ("b", " PRIMARY KEY", "", "id is not its primary key"),
        ("c", "id INTEGER", "id VARCHAR(9)", "id is of type"),
    ] {
        let registry = Schemas::new(database.pool.clone()).table(table).unwrap();
        for statement in registry.schema_statements() {
            let table_of_schemas =
                statement.starts_with("CREATE TABLE") && !statement.contains("only_row");
            if table_of_schemas {
                assert!(statement.contains(ours), "{statement}");
                let statement = statement.replacen(ours, other, 1);
                // An index cannot refer to a missing column.
                let index = statement
                    .find(", UNIQUE INDEX")
                    .map(|at| at..statement.find(") ENGINE").unwrap());
                let statement = match index {
                    Some(index) => statement.replace(&statement[index], ""),
                    None => statement,
                };
                database.execute(&statement).await;
            } else if statement.starts_with("CREATE TABLE") {
                database.execute(&statement).await;
            }
        }
        let error = avro(&registry, "s", "d").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fault), "{error}");
    }
    let go = "CREATE TABLE acemq_schemas (id INTEGER PRIMARY KEY, subject VARCHAR(255) NOT NULL, \
              version INTEGER NOT NULL, format VARCHAR(64) NOT NULL, fingerprint VARCHAR(64) NOT \
              NULL, definition TEXT NOT NULL)";
    database.execute(go).await;
    let go = Schemas::new(database.pool.clone()).table("acemq_schemas").unwrap();
    let go = avro(&go, "s", "d").await.unwrap_err().to_string();
    assert!(go.contains("missing: registered_at") && go.contains("no default: version"), "{go}");
}

#[database::test]
async fn stores_are_isolated_by_table_and_schema() {
    let database = Database::create().await;
    let first = database.schemas().await;
    let second = Schemas::new(database.pool.clone()).table(&"n".repeat(50)).unwrap();
    second.create_table_if_absent().await.unwrap();
    let (schema, pool) = database.another_schema().await;
    let third = Schemas::new(pool).schema(&schema).unwrap();
    assert_eq!(avro(&third, "s", "d").await.unwrap_err().kind(), ErrorKind::NotFound);
    third.create_table_if_absent().await.unwrap();
    for (n, registry) in (0..).zip([&first, &second, &third]) {
        let definition = format!("d{n}");
        let id = avro(registry, "s", &definition).await.unwrap();
        assert_eq!(known(registry, id).await.unwrap().definition, definition);
        assert_eq!(versions(registry, "s").await, [(id, 1)]);
    }
    let too_long = Schemas::new(database.pool.clone()).table(&"n".repeat(51)).unwrap_err();
    assert_eq!(too_long.kind(), ErrorKind::Config);
}
