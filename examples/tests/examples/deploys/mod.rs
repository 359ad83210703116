//! Two releases of a service go through a rolling deploy and a rollback, on RabbitMQ and PostgreSQL.
//!
//! At each stage, every part of the service either finishes its work exactly or is reported by
//! health. A release that understands both then finishes everything, so nothing was lost. Run with
//! `--no-capture` to see the outcomes.

mod changes;
mod fleet;
mod service;

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use testkit::{BrokerVersion, PostgresDatabase, VirtualHost, eventually};

use self::{
    changes::{Change, Release},
    fleet::{Fleet, Outcome, SKIPPING},
    service::{PIPELINE, SAGA, SUBSCRIPTION, Servers},
};

const PARTS: [&str; 3] = [SUBSCRIPTION, SAGA, PIPELINE];

/// Longer than a saga postpones an instance that it cannot read.
const REPAIRED_WITHIN: Duration = Duration::from_secs(90);

/// Whether `change` may leave work of `part` waiting.
fn may_strand(change: Change, part: &str) -> bool {
    match change {
        Change::OptionalField => false,
        Change::NewType | Change::RemovedType | Change::RenamedType => part == SUBSCRIPTION,
        Change::NewStep | Change::RemovedStep | Change::RenamedStep => part != SUBSCRIPTION,
        _ => true,
    }
}

async fn check(fleet: &Fleet, change: Change, stage: &str) {
    join_all(PARTS.map(async |part| {
        let outcome = fleet.outcome(part).await;
        println!("{change:?}, {stage}, {part}: {outcome:?}");
        assert!(outcome == Outcome::Exact || may_strand(change, part));
    }))
    .await;
}

/// Starts the original release. The servers last as long as the second value.
async fn start(seed: usize) -> Option<(Fleet, impl Sized)> {
    let (host, database) =
        (VirtualHost::create(BrokerVersion::V4).await?, PostgresDatabase::create().await?);
    let servers = Servers {
        broker: host.url(),
        database: database.url().to_owned(),
        partitions: None,
        holds: Arc::default(),
    };
    Some((Fleet::start(servers, seed as u64).await, (host, database)))
}

/// The seed selects the change, the load and the order in which replicas are replaced.
async fn deploy_and_roll_back(seed: usize) {
    let change = Change::ALL[seed % Change::ALL.len()];
    let Some((mut fleet, _servers)) = start(seed).await else { return };
    for (stage, release) in [("deploy", Release::Changed(change)), ("rollback", Release::Original)]
    {
        fleet.begin_deploy(release).await;
        check(&fleet, change, &format!("during the {stage}")).await;
        fleet.finish_deploy(release).await;
        check(&fleet, change, &format!("after the {stage}")).await;
        // The held run has kept its route, so it is complete without the step that is new to it.
        if matches!(
            (change, stage),
            (Change::NewStep, "deploy") | (Change::RemovedStep, "rollback")
        ) {
            let reports = fleet.reports(PIPELINE).await;
            assert!(reports.iter().any(|report| report.contains(SKIPPING)), "{reports:?}");
        }
    }

    fleet.restart(Release::Repair(change)).await;
    finishes(fleet).await;
}

async fn finishes(fleet: Fleet) {
    for part in PARTS {
        let is_done = async || fleet.waiting(part).await == 0;
        eventually(&format!("{part} has lost nothing"), REPAIRED_WITHIN, is_done).await;
    }
    fleet.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_event_type_keeps_order_through_a_deploy() {
    let Some((mut fleet, _servers)) = start(0).await else { return };
    let release = Release::Changed(Change::NewType);
    fleet.begin_deploy(release).await;
    fleet.finish_deploy(release).await;
    finishes(fleet).await;
}

mod soak {
    use super::{Release, finishes, start};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn move_to_partitions_is_exact() {
        let Some((mut fleet, _servers)) = start(0).await else { return };
        for _ in 0..2 {
            fleet.begin_deploy(Release::Partitioned).await;
            fleet.finish_deploy(Release::Partitioned).await;
        }
        finishes(fleet).await;
    }

    macro_rules! seeds {
        ($($name:ident: $seed:literal,)*) => {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                super::deploy_and_roll_back($seed).await;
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
