//! The same service on MySQL.

#![expect(clippy::duplicate_mod, reason = "one service, a database each")]
#![expect(dead_code, reason = "only some of the deploys run here")]

#[path = "changes.rs"]
mod changes;
#[path = "fleet.rs"]
mod fleet;
#[path = "scenarios.rs"]
mod scenarios;
#[path = "service.rs"]
mod service;

use sqlx::MySql as Db;
use testkit::MySqlDatabase as Database;

const EFFECTS: &str = "
    CREATE TABLE effects (position SERIAL, part VARCHAR(20), account INT, number INT, cents INT,
                          UNIQUE ((IF(part = 'archive', account, NULL)), number))";
const UNLESS_APPLIED: &str = "ON DUPLICATE KEY UPDATE cents = cents";
const ON_KNOWN_ACCOUNT: &str = "ON DUPLICATE KEY UPDATE";
const TRANSACTION: &str = "recorded_at";
const CAN_SHARE: bool = false;

mod soak {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ and MySQL"]
    async fn move_to_shared_transactions_is_exact() {
        super::scenarios::deploy_sharing().await;
    }
}
