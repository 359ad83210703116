//! Sagas beside many waiting instances, and the time to wake one.

use std::{sync::Arc, time::Duration};

use acemq::{
    Saga,
    saga::{DurableSaga, NotifyOutcome, SagaStatus, SagaStore as _, SagaWorker, StepContext},
};
use acemq_sql::{PostgresSagaStore, PostgresTx};
use anyhow::{Context as _, Result, ensure};
use sqlx::{AssertSqlSafe, Executor as _, PgPool, postgres::PgPoolOptions};
use tokio::{sync::watch, time::sleep};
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
    that wait, over that beside one; PostgreSQL on this host, default settings, no metrics recorder";
const THROUGHPUT: &str = "a saga of three steps, started and then run by a worker, in a table with \
    100,000 waiting instances of another saga, against the same with one; PostgreSQL";
const WAKE: &str = "the time from the commit of `notify` until the instance has completed, against \
    the same for `begin` with a condition that already holds; beside 100,000 waiting instances, \
    PostgreSQL";

const WAITING: u64 = 100_000;
/// It includes one of the worker's periodic searches for instances with other steps.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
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
    ]
}

/// Waits until the instance's id is the latest to be let through.
type Approval = DurableSaga<(), (), PostgresSagaStore>;

struct Table {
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
    async fn idle_worker(&self, bench: &Bench) -> Result<(SagaWorker, u32)> {
        let pool = PgPoolOptions::new().max_connections(1).connect(&bench.postgres).await?;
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
    let name = table_name();
    let pool = bench.postgres_pool().await?;
    let store = PostgresSagaStore::new(pool.clone()).table(&name)?;
    let table = Table { name, pool, store, approved: watch::Sender::default() };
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

/// Both workers idle at the same time, so that background load affects them equally.
async fn idle(bench: &Bench) -> Result<Vec<Finding>> {
    with_empty_and_full(bench, async |empty, full| {
        let (_empty_worker, empty) = empty.idle_worker(bench).await?;
        let (_full_worker, full) = full.idle_worker(bench).await?;
        sleep(IDLE_PERIOD / 2).await;
        let mut ratios = Vec::new();
        for _ in 0..bench.rounds {
            let before = [CpuTime::of(empty)?, CpuTime::of(full)?];
            sleep(IDLE_PERIOD).await;
            let reference = CpuTime::of(empty)?.seconds_since(&before[0]);
            ensure!(reference > 0.0, "the session used no CPU time; is PostgreSQL on this host?");
            ratios.push(CpuTime::of(full)?.seconds_since(&before[1]) / reference);
        }
        Ok(vec![figure("database time", "", Some(2.0)).of(ratios)?])
    })
    .await
}

async fn throughput(bench: &Bench) -> Result<Vec<Pair>> {
    with_empty_and_full(bench, async |empty, full| {
        let beside_one = async || run_orders(bench, empty).await;
        alternate(bench.rounds, beside_one, async || run_orders(bench, full).await).await
    })
    .await
}

async fn run_orders(bench: &Bench, table: &Table) -> Result<Reading> {
    let step = async |(): (), _: StepContext| anyhow::Ok(());
    let saga = Saga::durable("order", table.store.clone())
        .external_step("reserve", step, step)
        .external_step("charge", step, step)
        .external_step("ship", step, step)
        .build()?;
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
