//! A chaos run: the whole order system under every kind of fault.

mod cluster;
mod database;
mod deploy;
mod disk;
mod evidence;
mod expected;
mod inject;
mod plan;
mod rules;
mod sandbox;
mod settle;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum as _, value_parser};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    cluster::Cluster,
    sandbox::{enter as enter_sandbox, prepare as prepare_sandbox},
};
use self::{
    database::Database,
    evidence::Evidence,
    plan::{Fault, Plan, Target},
    settle::System,
};
use crate::{
    attack::Injected,
    fleet::{Fleet, WorkerSettings},
    history::{self, History},
    ledger::Event,
    names::Names,
    observer::Observer,
    report::{self, Report, Run},
    role::Role,
    run::conclude,
    run_log::RunLog,
    shop::{Effect, Shop, order_kind::OrderKind, routes},
    switch::Switch,
    tables,
};

/// The run's name, used in table and queue names.
const RUN: &str = "chaos";

/// The settings of a chaos run.
#[derive(Args, Clone, Debug)]
#[group(skip)]
pub(crate) struct Settings {
    /// How long to inject faults. The run continues until every kind has happened.
    #[arg(long, default_value_t = 180)]
    seconds: u64,
    /// The number of broker nodes.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..=3))]
    nodes: u8,
    /// Use RabbitMQ 4.x instead of the distribution's version.
    #[arg(long)]
    rabbitmq4: bool,
    /// Seeds the order, victims and durations of the faults. Default: a random seed, which is
    /// printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Orders per second.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// The maximum duration of a fault, in milliseconds. The time between faults grows with it.
    /// A slow node and a rotated password last four times as long.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u64).range(100..=20_000))]
    outage: u64,
    /// The lease of claims, in milliseconds.
    #[arg(long, default_value_t = 4_000)]
    lease: u64,
    /// Faults to skip, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "FAULTS")]
    without: Vec<Fault>,
    /// Keep the run's evidence in this new folder, even if the run passes.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) keep: Option<PathBuf>,
    /// Print the report as JSON.
    #[arg(long)]
    pub(crate) json: bool,
    /// The run's folder, given to the process inside the namespaces.
    #[arg(long, hide = true)]
    pub(crate) sandbox: Option<PathBuf>,
}

/// Performs the run inside the sandbox.
pub(crate) async fn run(settings: &Settings, folder: PathBuf, faketime: PathBuf) -> Result<Report> {
    prepare_sandbox().await?;
    let (cluster, database) =
        tokio::join!(Cluster::start(settings.nodes, settings.rabbitmq4), Database::start());
    let (mut cluster, mut database) = (cluster?, database?);
    let run_log = RunLog::open(folder)?;
    let report = run_on(&mut cluster, &mut database, settings, faketime, &run_log).await;
    cluster.keep_logs(&run_log)?;
    conclude(report, &run_log, settings.keep.is_some())
}

async fn run_on(
    cluster: &mut Cluster,
    database: &mut Database,
    settings: &Settings,
    faketime: PathBuf,
    run_log: &RunLog,
) -> Result<Report> {
    let seed = settings.seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("chaos, --seed {seed}, in {}", run_log.folder().display());
    run_log.record(format_args!("seed {seed}, {settings:?}"))?;
    let (names, lease) = (Names::of(RUN), Duration::from_millis(settings.lease));
    let tables = tables::open(&database.url(), RUN, lease)?;
    let shop = Shop::open(&database.url(), lease, None)?;
    tables.create().await?;
    shop.create().await?;
    let mq = acemq::connect(cluster.url()).await?;
    routes::declare(&mq, &names).await?;
    mq.close().await?;

    let started = Instant::now();
    let mut random = fastrand::Rng::with_seed(seed);
    let common = WorkerSettings {
        program: std::env::current_exe().context("find this program")?,
        run: RUN.to_owned(),
        broker: cluster.urls_for_workers(),
        database: database.url_for_workers(),
        lease,
        transactional: false,
        batch: false,
        shared: false,
        ordered: None,
        partitions: None,
        default_relay: false,
        rate: Some(settings.rate),
        faketime: Some(faketime),
    };
    Switch::NoOrders.set(true, run_log)?;
    let mut fleet = Fleet::new(common, run_log, random.fork());
    for role in Role::CORE.into_iter().chain(Role::SHOP) {
        fleet.start_replicas(role, &[])?;
    }
    let observer = Observer::connect(&cluster.url()).await?;
    settle::subscriptions(&mut fleet, &observer, &names).await?;
    observer.close().await?;
    fleet.start_replicas(Role::Proxy, &[])?;
    eprintln!("warming up and deploying");
    settle::warm_up(&mut fleet, &shop, run_log).await?;
    let deploys = match settings.without.contains(&Fault::WorkerDeploy) {
        true => None,
        false => Some(deploy::before_faults(&mut fleet, &*tables, &shop, run_log).await?),
    };
    let plan = |target| Plan::new(target, settings, random.fork());
    let [for_workers, for_broker, for_database] =
        [Target::Workers, Target::Broker, Target::Database].map(plan);
    let servers_are_done = CancellationToken::new();
    let servers = async {
        let _done = servers_are_done.drop_guard_ref();
        tokio::try_join!(
            inject::into_server(for_broker, run_log, async |step| cluster.inject(step).await),
            inject::into_server(for_database, run_log, async |step| database.inject(step).await),
        )
    };
    let workers = inject::into_workers(for_workers, &mut fleet, &servers_are_done);
    let (at_workers, (at_broker, at_database)) = tokio::try_join!(workers, servers)?;

    eprintln!("settling");
    let observer = Observer::connect(&cluster.url()).await?;
    let system = System { tables: &*tables, shop: &shop, observer: &observer, names: &names };
    let untried = system.settle(&mut fleet, run_log).await?;
    let took = started.elapsed();

    eprintln!("checking");
    let history =
        History::gather(fleet.into_processes(), &*tables, &observer, &names, run_log).await?;
    let mut evidence = Evidence { deploys, ..Evidence::of_database(&shop).await? };
    evidence.add_broker(&observer).await?;
    evidence.keep(run_log)?;
    let violations =
        [history::check(&history, lease), rules::check(&history, &evidence, lease)].concat();
    let done = Injected {
        broker: at_broker.len().try_into()?,
        database: at_database.len().try_into()?,
        untried,
    };
    let scenario = RUN.to_owned();
    let mut report =
        Report::of(Run { scenario, seed, took, lease, done, history: &history, violations });
    report.add("nodes", settings.nodes.into());
    add_faults(&mut report, &[at_workers, at_broker, at_database].concat(), &history);
    add_effects(&mut report, &history, &evidence);
    run_log.keep("report.json", [report.json()])?;
    Ok(report)
}

fn add_faults(report: &mut Report, faults: &[Fault], history: &History) {
    let mut counts: BTreeMap<Fault, usize> = BTreeMap::new();
    for fault in faults {
        *counts.entry(*fault).or_default() += 1;
    }
    for (fault, count) in counts {
        report.add(format!("fault: {}", fault.name()), count);
    }
    for role in Role::SHOP {
        report.add(format!("{}s killed", role.name()), report::killed(history, role));
    }
    report.add("messages redelivered", history.count(Event::Redelivered));
    report.add("messages doubled by the proxy", history.count(Event::Doubled));
    report.add("messages reordered by the proxy", history.count(Event::Delayed));
}

fn add_effects(report: &mut Report, history: &History, evidence: &Evidence) {
    let entries = || evidence.journal.values().flatten();
    for effect in Effect::value_variants() {
        let name = effect.name().replace('-', " ");
        let orders = history.orders.iter().filter(|order| evidence.has(order, *effect)).count();
        let all = entries().filter(|entry| entry.effect == *effect).count();
        report.add(format!("orders {name}"), orders);
        report.add(format!("  {name} again"), all - orders);
    }
    report.add("effects under a shifted clock", entries().filter(|entry| entry.shifted).count());
    for status in [rules::COMPLETED, rules::HALTED, rules::COMPENSATED] {
        let sagas = evidence.sagas.values().filter(|found| *found == status);
        report.add(format!("sagas {}", status.to_lowercase()), sagas.count());
    }
    let is_cancelled = |order: &&String| evidence.came_in_time(order, Effect::Cancelled);
    report.add("  of which cancelled", history.orders.iter().filter(is_cancelled).count());
    report.add("poison planted", rules::planted(&history.orders).len());
    let lethal = history.orders.iter().filter(|order| OrderKind::of(order) == OrderKind::Lethal);
    report.add("  of which crash the process", lethal.count());
    report.add("dead letters, without their copies", evidence.dead_letters.len());
}
