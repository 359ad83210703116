//! Checking the checkpoint table.

use acemq::{ErrorKind, streams::StreamCheckpointStore};

use super::{Checkpoints, Database, database};
use crate::support::changed;

#[database::test]
async fn mismatched_checkpoint_table_is_rejected() {
    let database = Database::create().await;
    for (table, ours, other, fault) in [
        ("a", "last_offset BIGINT NOT NULL, ", "", "missing: last_offset"),
        (
            "b",
            "last_offset BIGINT NOT NULL",
            "last_offset VARCHAR(9) NOT NULL",
            "last_offset is of",
        ),
        ("c", "last_offset BIGINT NOT NULL", "last_offset BIGINT", "last_offset must be NOT NULL"),
        ("d", "(stream_name, reader_name)", "(stream_name)", "stream_name is not part of"),
        (
            "e",
            "(stream_name, reader_name)",
            "(reader_name, saved_at)",
            "stream_name is not part of",
        ),
        ("f", ", PRIMARY KEY (stream_name, reader_name)", "", "stream_name is not part of"),
        ("g", "saved_at ", "place INTEGER NOT NULL, saved_at ", "have no default: place"),
    ] {
        let store = Checkpoints::new(database.pool.clone()).table(table).unwrap();
        database.execute(&changed(store.schema_statements(), ours, other)).await;
        let error = store.load("s", "r").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fault), "{error}");
    }
}
