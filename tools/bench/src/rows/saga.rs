//! Sagas beside many waiting instances, the time to wake one, and the cost of a hook and a pivot.

use std::{sync::Arc, time::Duration};

use acemq::{
    Saga,
    saga::{
        DurableSaga, NotifyOutcome, SagaFailure, SagaStatus, SagaWorker, StepContext,
        store::SagaStore as _,
    },
};
use acemq_sql::{PostgresSagaStore, PostgresTx};
use anyhow::{Context as _, Result, ensure};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use sqlx::{AssertSqlSafe, Executor as _, PgPool, postgres::PgPoolOptions};
use tokio::{runtime, sync::watch, task::spawn_blocking, time::sleep};
use uuid::Uuid;

use crate::{
    bench::{Bench, table_name},
    figures::figure,
    finding::{Finding, Measure},
    pairs::{Pair, Reading, Side, alternate, alternate_sides, timed},
    row::Row,
    usage::CpuTime,
};

const IDLE: &str = "the database's CPU time for an idle saga worker beside 100,000 of its instances \
    that wait, over that beside one; PostgreSQL on this host, default settings, gauges on, \
    between two counts of the waiting instances";
const THROUGHPUT: &str = "a saga of three steps, started and then run by a worker, in a table with \
    100,000 waiting instances of another saga, against the same with one; PostgreSQL";
const WAKE: &str = "the time from the commit of `notify` until the instance has completed, against \
    the same for `begin` with a condition that already holds; beside 100,000 waiting instances, \
    PostgreSQL";

const ENDINGS: &str = "a saga of three steps with a failure hook and a pivot, against the same without \
    them; started and then run by a worker, PostgreSQL";

const WAITING: u64 = 100_000;
/// It includes three searches for instances with other steps, and two samples of the gauges.
const IDLE_PERIOD: Duration = Duration::from_secs(30);
const WARM_UP: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Lets the worker become idle between two calls.
const REST: Duration = Duration::from_millis(50);

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::new("saga/idle", IDLE, idle),
        Row::compare("saga/throughput", THROUGHPUT, Measure::throughput_at_least(0.9), throughput)
            .rounds(17)
            .messages(500),
        Row::compare("saga/wake", WAKE, Measure::time_at_most(1.2), wake).rounds(17).messages(20),
        Row::compare("saga/pivot", ENDINGS, Measure::throughput_at_least(0.9), endings)
            .rounds(17)
            .messages(500),
    ]
}

type Order = DurableSaga<(), (), PostgresSagaStore>;
/// Waits until the instance's id is the latest to be let through.
type Approval = DurableSaga<(), (), PostgresSagaStore>;

#[derive(Clone)]
struct Table {
    url: String,
    name: String,
    pool: PgPool,
    store: PostgresSagaStore,
    approved: watch::Sender<String>,
}

impl Table {
    fn approval(&self, store: PostgresSagaStore) -> Result<Approval> {
        type Step = StepContext<watch::Receiver<String>>;
        let check = async |(): (), step: Step, _: &mut PostgresTx| {
            anyhow::Ok((*step.state().borrow() == step.id()).then_some(()))
        };
        let saga = Saga::durable("approval", store).with_state(self.approved.subscribe());
        Ok(saga.wait_until("approved", Duration::from_hours(48), check).build()?)
    }

    /// Lets one instance reach its wait, and copies its row.
    async fn fill(&self, waiting: u64) -> Result<()> {
        self.store.create_table_if_absent().await?;
        let saga = self.approval(self.store.clone())?;
        let worker = saga.worker().start();
        start_waiting(&saga, "first").await?;
        worker.close().await?;
        let table = &self.name;
        let copy = format!(
            "INSERT INTO {table} SELECT instance || n, saga, steps, status, state, version, claims, \
             locked_by, due_at + n * interval '1 s', deadline_at, created_at, updated_at \
             FROM {table}, generate_series(2, {waiting}) AS n"
        );
        self.pool.execute(AssertSqlSafe(copy)).await?;
        self.pool.execute(AssertSqlSafe(format!("VACUUM ANALYZE {table}"))).await?;
        let found = self.store.count("approval", SagaStatus::Waiting, waiting).await?;
        ensure!(found == waiting, "{found} instances are waiting");
        Ok(())
    }

    /// Starts a worker on one connection, and returns it with the server's process.
    async fn idle_worker(&self) -> Result<(SagaWorker, u32)> {
        let pool = PgPoolOptions::new().max_connections(1).connect(&self.url).await?;
        let process: i32 = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&pool).await?;
        let saga = self.approval(PostgresSagaStore::new(pool).table(&self.name)?)?;
        Ok((saga.worker().start(), process.unsigned_abs()))
    }
}

async fn start_waiting(saga: &Approval, id: &str) -> Result<()> {
    let _ = saga.start(id, &()).await?;
    while saga.instances().find(id).await?.context("the instance is gone")?.waits_until.is_none() {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn with_table<T>(
    bench: &Bench,
    waiting: u64,
    measure: impl AsyncFnOnce(&Table) -> Result<T>,
) -> Result<T> {
    let url = bench.postgres.clone();
    let name = table_name();
    let pool = bench.postgres_pool().await?;
    let store = PostgresSagaStore::new(pool.clone()).table(&name)?;
    let table = Table { url, name, pool, store, approved: watch::Sender::default() };
    let measured = async {
        table.fill(waiting).await?;
        measure(&table).await
    };
    let measured = measured.await;
    table.pool.execute(AssertSqlSafe(format!("DROP TABLE IF EXISTS {}", table.name))).await?;
    table.pool.close().await;
    measured
}

async fn with_empty_and_full<T>(
    bench: &Bench,
    measure: impl AsyncFnOnce(&Table, &Table) -> Result<T>,
) -> Result<T> {
    with_table(bench, 1, async |empty| {
        with_table(bench, WAITING, async |full| measure(empty, full).await).await
    })
    .await
}

/// Returns the database's CPU seconds for each worker in each round. The workers idle at the same time,
/// so that background load affects them equally.
async fn idle_times([one, other]: &[Table; 2], rounds: usize) -> Result<Vec<[f64; 2]>> {
    let (_one_worker, one) = one.idle_worker().await?;
    let (_other_worker, other) = other.idle_worker().await?;
    sleep(WARM_UP).await;
    let mut times = Vec::new();
    for _ in 0..rounds {
        let before = [CpuTime::of(one)?, CpuTime::of(other)?];
        sleep(IDLE_PERIOD).await;
        let after = [CpuTime::of(one)?, CpuTime::of(other)?];
        let spent = [0, 1].map(|index| after[index].seconds_since(&before[index]));
        ensure!(spent[0] > 0.0, "the session used no CPU time; is PostgreSQL on this host?");
        times.push(spent);
    }
    Ok(times)
}

/// A worker samples its gauges only if there is a recorder. A global one would also slow the later
/// rows, so `measure` gets a thread with its own.
fn with_gauges<T>(measure: impl Future<Output = Result<T>>) -> Result<T> {
    let recorder = DebuggingRecorder::new();
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let check = async {
        sleep(WARM_UP).await;
        let is_sampled =
            recorder.snapshotter().snapshot().into_vec().iter().any(|(key, .., value)| {
                key.key().name() == "acemq.saga.halted" && *value == DebugValue::Gauge(0.0.into())
            });
        ensure!(is_sampled, "the workers have not sampled their gauges");
        Ok(())
    };
    let both = futures_util::future::try_join(measure, check);
    Ok(metrics::with_local_recorder(&recorder, || runtime.block_on(both))?.0)
}

async fn idle(bench: &Bench) -> Result<Vec<Finding>> {
    with_empty_and_full(bench, async |empty, full| {
        let tables = [empty.clone(), full.clone()];
        let rounds = bench.rounds;
        let times = spawn_blocking(move || with_gauges(idle_times(&tables, rounds)));
        let ratios = times.await??.into_iter().map(|[empty, full]| full / empty).collect();
        Ok(vec![figure("database time", "", Some(2.0)).of(ratios)?])
    })
    .await
}

async fn throughput(bench: &Bench) -> Result<Vec<Pair>> {
    with_empty_and_full(bench, async |empty, full| {
        let beside = async |table| run_orders(bench, table, order(table)?).await;
        alternate(bench.rounds, async || beside(empty).await, async || beside(full).await).await
    })
    .await
}

async fn endings(bench: &Bench) -> Result<Vec<Pair>> {
    with_table(bench, 1, async |table| {
        let without = async || run_orders(bench, table, order(table)?).await;
        let with = async || run_orders(bench, table, order_with_pivot(table)?).await;
        alternate(bench.rounds, without, with).await
    })
    .await
}

async fn succeed((): (), _: StepContext) -> Result<()> {
    Ok(())
}

fn order(table: &Table) -> acemq::Result<Order> {
    Saga::durable("order", table.store.clone())
        .external_step("reserve", succeed, succeed)
        .external_step("charge", succeed, succeed)
        .external_step("ship", succeed, succeed)
        .build()
}

fn order_with_pivot(table: &Table) -> acemq::Result<Order> {
    let hook = async |_: SagaFailure<()>, _: StepContext, _: &mut PostgresTx| anyhow::Ok(());
    Saga::durable("order", table.store.clone())
        .on_failure(hook)
        .external_step("reserve", succeed, succeed)
        .external_step("charge", succeed, succeed)
        .external_action("ship", succeed)
        .pivot()
        .build()
}

async fn run_orders(bench: &Bench, table: &Table, saga: Order) -> Result<Reading> {
    let waiting_worker = table.approval(table.store.clone())?.worker().start();
    let instances = bench.messages as u64;
    let took = timed(async move {
        for _ in 0..instances {
            let _ = saga.start(&Uuid::new_v4().to_string(), &()).await?;
        }
        let worker = saga.worker().start();
        while worker.counters().completed < instances {
            sleep(POLL_INTERVAL).await;
        }
        Ok(worker.close().await?)
    })
    .await?;
    waiting_worker.close().await?;
    Ok(took)
}

async fn wake(bench: &Bench) -> Result<Vec<Pair>> {
    with_table(bench, WAITING, async |table| {
        let saga = table.approval(table.store.clone())?;
        let worker = Arc::new(saga.worker().start());
        let pairs = alternate_sides(bench.rounds, async |side| {
            let mut total = Reading { seconds: 0.0, cpu_seconds: 0.0 };
            for _ in 0..bench.messages {
                let took = complete_one(table, &saga, &worker, side).await?;
                total.seconds += took.seconds;
                total.cpu_seconds += took.cpu_seconds;
            }
            Ok(total)
        })
        .await?;
        worker.close().await?;
        Ok(pairs)
    })
    .await
}

async fn complete_one(
    table: &Table,
    saga: &Approval,
    worker: &Arc<SagaWorker>,
    side: Side,
) -> Result<Reading> {
    let id = Uuid::new_v4().to_string();
    if side == Side::Acemq {
        start_waiting(saga, &id).await?;
    }
    sleep(REST).await;
    table.approved.send_replace(id.clone());
    let completed = worker.counters().completed;
    let mut transaction = table.pool.begin().await?;
    match side {
        Side::Reference => _ = saga.begin(&mut transaction, &id, &()).await?,
        Side::Acemq => {
            let outcome = saga.notify(&mut transaction, &id, "approved").await?;
            ensure!(outcome == NotifyOutcome::InTime, "the notification is {outcome:?}");
        }
    }
    let worker = Arc::clone(worker);
    timed(async move {
        transaction.commit().await?;
        while worker.counters().completed == completed {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    })
    .await
}
