//! A checkout saga with a pivot and a failure hook. A word in an instance's id selects its trouble:
//!
//! - `waits`: it is not approved.
//! - `lost`: it halts at the pivot.
//! - `quota`: the pivot asks to wait for a day.
//! - `down`, `refused`: the step after the pivot keeps failing, or halts.
//! - `hook`: its failure hook fails.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{
    Envelope, HandlerError, OutboxRecord, Saga,
    saga::{DurableSaga, SagaFailure, SagaInstance, StepContext},
};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlOutbox, SqlSagaStore};
use sqlx::{Pool, Sqlite};
use testkit::eventually;

use crate::database::Database;

const PATIENCE: Duration = Duration::from_secs(60);

type Outcome<T> = Result<T, HandlerError>;
/// The state says whether the trouble is fixed.
type Step = StepContext<Arc<AtomicBool>>;

pub(crate) struct Checkout<DB: SqlDatabase> {
    pub(crate) saga: DurableSaga<u32, u32, SqlSagaStore<DB>>,
    pub(crate) pool: Pool<DB>,
    is_fixed: Arc<AtomicBool>,
}

fn has_trouble(step: &Step, trouble: &str) -> bool {
    step.id().contains(trouble) && !step.state().load(Ordering::Relaxed)
}

async fn charge(cents: u32, _: Step) -> Outcome<u32> {
    Ok(cents)
}

async fn refund(_: u32, _: Step) -> Outcome<()> {
    Ok(())
}

async fn ship(cents: u32, step: Step) -> Outcome<u32> {
    if has_trouble(&step, "quota") {
        return Err(acemq::retry_after(Duration::from_hours(24), "the quota is used up").into());
    }
    match step.attempt() {
        _ if !has_trouble(&step, "lost") => Ok(cents),
        1 => Err(HandlerError::from("the courier did not answer")),
        _ => Err(HandlerError::from(acemq::fatal("the courier rejected the token"))),
    }
}

async fn award(cents: u32, step: Step) -> Outcome<u32> {
    if has_trouble(&step, "down") {
        return Err(HandlerError::from("the loyalty service is down"));
    }
    if has_trouble(&step, "refused") {
        return Err(HandlerError::from(acemq::fatal("the <account> is locked")));
    }
    Ok(cents)
}

impl Checkout<Sqlite> {
    pub(crate) async fn on_sqlite() -> (Self, Database) {
        let database = Database::sqlite();
        let pool = Pool::connect(&format!("{}?mode=rwc", database.url)).await.expect("a pool");
        (Self::new(pool).await, database)
    }
}

impl<DB: SqlDatabase> Checkout<DB> {
    pub(crate) async fn new(pool: Pool<DB>) -> Self {
        let store = SqlSagaStore::new(pool.clone());
        store.create_table_if_absent().await.expect("the table");
        let approved = async |cents: u32, step: Step, _: &mut HandlerTransaction<DB>| {
            Outcome::Ok((!has_trouble(&step, "waits")).then_some(cents))
        };
        let failed = async |_: SagaFailure<u32>, step: Step, _: &mut HandlerTransaction<DB>| {
            if has_trouble(&step, "hook") {
                return Err(HandlerError::from(acemq::fatal("the order is missing")));
            }
            Ok(())
        };
        let is_fixed = Arc::new(AtomicBool::new(false));
        let saga = Saga::durable("checkout", store)
            .with_state(Arc::clone(&is_fixed))
            .on_failure(failed)
            .external_step("charge", charge, refund)
            .wait_until("approved", Duration::from_hours(60), approved)
            .external_action("ship", ship)
            .pivot()
            .external_action("points", award)
            .build()
            .expect("a saga");
        Self { saga, pool, is_fixed }
    }

    /// Makes every step succeed from now on.
    pub(crate) fn fix(&self) {
        self.is_fixed.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn find(&self, id: &str) -> SagaInstance {
        self.saga.instances().find(id).await.expect("a read").expect(id)
    }

    /// Runs a worker until the instance meets the condition.
    pub(crate) async fn work_until(&self, id: &str, condition: impl Fn(&SagaInstance) -> bool) {
        let worker = self.saga.worker().start();
        eventually(id, PATIENCE, async || condition(&self.find(id).await)).await;
        worker.close().await.expect("a close");
    }

    pub(crate) async fn start(&self, id: &str, until: impl Fn(&SagaInstance) -> bool) {
        _ = self.saga.start(id, &700).await.expect("a start");
        self.work_until(id, until).await;
    }

    /// Starts an instance whose id contains `down`, and lets it fail for three minutes.
    pub(crate) async fn start_retrying(&self, id: &str) {
        self.start(id, has_failed(2)).await;
        let worker = self.saga.worker().start();
        self.saga.pass_time(Duration::from_mins(3)).await.expect("three minutes");
        worker.close().await.expect("a close");
    }

    pub(crate) async fn notify(&self, id: &str) {
        let mut transaction = self.pool.begin().await.expect("a transaction");
        _ = self.saga.notify(&mut transaction, id, "approved").await.expect("a notification");
        transaction.commit().await.expect("a commit");
    }
}

/// Runs `invoice/ID` until it halts, because the command of its pivot gets no reply. After a resume,
/// it halts because the command cannot be built.
pub(crate) async fn halt_without_reply(pool: &Pool<Sqlite>, id: &str) {
    let outbox = SqlOutbox::new(pool.clone());
    outbox.create_table_if_absent().await.expect("the table");
    let issue = async |_: u32, step: StepContext| {
        if step.attempt() > 1 {
            return Err(HandlerError::from(acemq::fatal("the address is invalid")));
        }
        let envelope = Envelope::new("invoice.wanted");
        Ok([OutboxRecord::new("", "invoices", "application/json", "700", &envelope)?])
    };
    let saga = Saga::durable("invoice", SqlSagaStore::new(pool.clone()).outbox(outbox))
        .message_action::<u32>("issue", issue)
        .timeout(Duration::from_millis(1))
        .pivot()
        .build()
        .expect("a saga");
    let worker = saga.worker().start();
    _ = saga.start(id, &700).await.expect("a start");
    let found = async || saga.instances().find(id).await.expect("a read").expect(id);
    eventually("it halts", PATIENCE, async || found().await.is_halted).await;
    worker.close().await.expect("a close");
}

pub(crate) fn is_waiting(instance: &SagaInstance) -> bool {
    instance.waits_until.is_some()
}

pub(crate) fn is_halted(instance: &SagaInstance) -> bool {
    instance.is_halted
}

pub(crate) fn is_over(instance: &SagaInstance) -> bool {
    instance.status.is_over()
}

/// The undo of a step that is never in doubt.
pub(crate) async fn no_undo<T>(_: T, _: StepContext) -> Outcome<()> {
    Ok(())
}

pub(crate) fn has_failed(times: u32) -> impl Fn(&SagaInstance) -> bool {
    move |instance| instance.current_step().is_some_and(|step| step.attempts.failed >= times)
}
