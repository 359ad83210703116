//! Two releases of a service go through a rolling deploy and a rollback, on real servers.
//!
//! At each stage, every part of the service either finishes its work exactly or is reported by
//! health. A release that understands both then finishes everything, so nothing was lost. Run with
//! `--no-capture` to see the outcomes.

mod changes;
mod fleet;
mod mysql;
mod scenarios;
mod service;

use sqlx::Postgres as Db;
use testkit::PostgresDatabase as Database;

use self::{
    changes::{Change, Release},
    scenarios::{finishes, start},
};

/// Only the pipeline, which has no transaction, deduplicates here. Any other repeat would show.
const EFFECTS: &str = "
    CREATE TABLE effects (position SERIAL, part TEXT, account INT, number INT, cents INT);
    CREATE UNIQUE INDEX ON effects (account, number) WHERE part = 'archive'";
const UNLESS_APPLIED: &str = "ON CONFLICT DO NOTHING";
const ON_KNOWN_ACCOUNT: &str = "ON CONFLICT (account) DO UPDATE SET";
/// What the idempotency keys of one transaction have in common.
const TRANSACTION: &str = "xmin::text";
const CAN_SHARE: bool = true;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ and PostgreSQL"]
async fn new_event_type_keeps_order_through_a_deploy() {
    let (mut fleet, _servers) = start(0).await;
    let release = Release::Changed(Change::NewType);
    fleet.begin_deploy(release).await;
    fleet.finish_deploy(release).await;
    finishes(fleet).await;
}

mod soak {
    use super::{Release, finishes, scenarios, start};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn move_to_shared_transactions_is_exact() {
        scenarios::deploy_sharing().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
    async fn move_to_partitions_is_exact() {
        let (mut fleet, _servers) = start(0).await;
        for _ in 0..2 {
            fleet.begin_deploy(Release::Partitioned).await;
            fleet.finish_deploy(Release::Partitioned).await;
        }
        finishes(fleet).await;
    }

    macro_rules! seeds {
        ($($name:ident: $seed:literal,)*) => {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "soak; needs RabbitMQ and PostgreSQL"]
            async fn $name() {
                scenarios::deploy_and_roll_back($seed).await;
            }
        )*};
    }

    seeds! {
        new_type_is_exact_or_reported: 0,
        new_variant_is_exact_or_reported: 1,
        optional_field_is_exact: 2,
        required_field_is_exact_or_reported: 3,
        new_step_is_exact_or_reported: 4,
        removed_type_is_exact_or_reported: 5,
        removed_field_is_exact_or_reported: 6,
        removed_step_is_exact_or_reported: 7,
        renamed_type_is_exact_or_reported: 8,
        renamed_field_is_exact_or_reported: 9,
        renamed_step_is_exact_or_reported: 10,
    }
}
