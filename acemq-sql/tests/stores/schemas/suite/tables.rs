use acemq::ErrorKind;

use super::{
    avro,
    database::{self, Database, Schemas},
};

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
