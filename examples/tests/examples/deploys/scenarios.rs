//! The deploys that the tests run.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{
    Database,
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
pub(super) async fn start(seed: usize) -> (Fleet, impl Sized) {
    let (host, database) = (VirtualHost::create(BrokerVersion::V4).await, Database::create().await);
    let servers = Servers {
        broker: host.url(),
        database: database.url().to_owned(),
        partitions: None,
        shares: false,
        holds: Arc::default(),
    };
    (Fleet::start(servers, seed as u64).await, (host, database))
}

/// The seed selects the change, the load and the order in which replicas are replaced.
pub(super) async fn deploy_and_roll_back(seed: usize) {
    let change = Change::ALL[seed % Change::ALL.len()];
    let (mut fleet, _servers) = start(seed).await;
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

pub(super) async fn finishes(fleet: Fleet) {
    for part in PARTS {
        let is_done = async || fleet.waiting(part).await == 0;
        eventually(&format!("{part} has lost nothing"), REPAIRED_WITHIN, is_done).await;
    }
    fleet.stop().await;
}

/// Deploys shared transactions with a new event type, then with partitions.
pub(super) async fn deploy_sharing() {
    let (mut fleet, _servers) = start(0).await;
    for partitions in [None, Some(2)] {
        fleet.begin_deploy(Release::Sharing { partitions }).await;
        fleet.finish_deploy(Release::Sharing { partitions }).await;
        let before = fleet.shared().await;
        eventually("more entries share a transaction", REPAIRED_WITHIN, async || {
            fleet.write_some().await;
            !super::CAN_SHARE || fleet.shared().await > before
        })
        .await;
    }
    finishes(fleet).await;
}
