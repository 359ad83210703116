//! Behaviour specific to MySQL and MariaDB.

use std::num::NonZeroU64;

use acemq::{
    ErrorKind,
    streams::{CheckpointLoss, StreamCheckpointStore, TransactionalCheckpointStore as _},
};

use super::database::{self, Checkpoints, Database, OUR_COLLATION};
use crate::support::changed;

// promise: BX-11
#[database::test]
async fn checkpoint_table_with_loose_collation_is_rejected() {
    let database = Database::create().await;
    for (table, collation) in [("a", "utf8mb4_general_ci"), ("b", "utf8mb4_bin")] {
        let store = Checkpoints::new(database.pool.clone()).table(table).unwrap();
        let (ours, other) = (OUR_COLLATION, format!("COLLATE={collation}"));
        database.execute(&changed(store.schema_statements(), ours, &other)).await;
        let error = store.load("log", "reader").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(collation), "{error}");
    }
}

#[database::test]
async fn save_behind_another_reader_is_no_loss_without_found_rows() {
    let database = Database::create().await;
    database.checkpoints().await.save("log", "reader", 12).await.unwrap();
    let pool = database::Pool::connect_with(database.options().found_rows(false)).await.unwrap();
    let store = Checkpoints::new(pool);
    let went_back = Err(CheckpointLoss::WentBack(12));
    for (floor, next, saved) in [(10, 11, Ok(())), (12, 12, Ok(())), (13, 14, went_back)] {
        let floor = NonZeroU64::new(floor).unwrap();
        assert_eq!(store.save_fenced("log", "reader", floor, next).await.unwrap(), saved);
    }
}
