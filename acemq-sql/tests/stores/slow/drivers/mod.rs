//! The adapters for other PostgreSQL clients. CI runs one, and `soak` has the rest.

mod broken;
mod killing;
mod saga;
mod suite;

use acemq::BoxError;
use acemq_sql::driver::{Driver, Tx};

const POOL_SIZE: u32 = 4;

/// What the tests need from a client beyond its driver.
trait Client: Driver {
    /// The other clients prepare named statements.
    const POOL_MODE: &str = "pool_mode = session";

    async fn connect(url: &str) -> Result<Self, BoxError>;

    /// Runs a statement as an application would.
    async fn execute(tx: &mut Tx<Self>, sql: &str) -> anyhow::Result<()>;
}

/// Defines the tests of one client.
macro_rules! tests_of {
    ($client:ty) => {
        tests_of! {
            $client:
            conforms,
            anyhow_errors_are_classified,
            rate_limit_is_shared,
            uuid_and_jsonb_columns_are_read,
            read_only_connection_is_replaced,
            stores_share_limit_of_one_pool,
            cancelled_begin_leaves_no_transaction,
            step_can_choose_isolation_level,
            restarted_stream_transaction_commits_under_tenant_role,
            progress_commits_only_in_open_transaction,
            progress_commits_only_in_open_transaction_behind_pgbouncer
        }

        mod soak {
            use super::*;

            tests_of!($client: conforms_behind_pgbouncer);

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
            async fn killed_processes_apply_each_effect_once() {
                crate::slow::drivers::killing::run::<$client>().await;
            }
        }

        #[tokio::test]
        #[ignore = "needs PostgreSQL"]
        async fn saga_is_notified_and_cancelled() {
            let database = testkit::PostgresDatabase::create().await;
            crate::slow::drivers::saga::is_notified_and_cancelled::<$client>(database.url()).await;
        }
    };
    ($client:ty: $($test:ident),+) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs PostgreSQL"]
        async fn $test() {
            let database = testkit::PostgresDatabase::create().await;
            crate::slow::drivers::suite::$test::<$client>(database.url()).await;
        }
    )+};
}

mod deadpool;
#[cfg(all(feature = "diesel-async-0_10", feature = "sea-orm-2", feature = "sqlx-0_8"))]
mod soak;
