//! A booking that holds a room, charges a card, waits for a confirmation and issues a ticket. Its
//! variant with a pivot ships and awards points instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use acemq::saga::{
    CancelOutcome, DurableSagaBuilder, FailureCause, NotifyOutcome, SagaFailure, SagaWorker,
    store::TransactionalSagaStore,
};
use acemq_sql::HandlerTransaction;
use sqlx::AssertSqlSafe;
use tokio::sync::watch;

use super::*;

pub(super) const TWO_DAYS: Duration = Duration::from_hours(48);

pub(super) type Tx = HandlerTransaction<Db>;
pub(super) type Step = StepContext<World>;
pub(super) type Connection = <Db as sqlx::Database>::Connection;

/// The bank, and the points at which a test pauses a step.
#[derive(Clone, Default)]
pub(super) struct World {
    calls: Arc<Mutex<Vec<String>>>,
    /// Whether each booking is charged. A refund also refuses a later charge.
    charges: Arc<Mutex<BTreeMap<String, bool>>>,
    /// The points at which the next call pauses, and those at which one has.
    armed: Arc<Mutex<BTreeSet<&'static str>>>,
    paused: watch::Sender<BTreeSet<&'static str>>,
    failing: Arc<Mutex<BTreeSet<&'static str>>>,
    refusing: Arc<Mutex<BTreeSet<&'static str>>>,
    down: Arc<Mutex<BTreeSet<&'static str>>>,
    failures: Arc<Mutex<Vec<HookCall>>>,
}

/// The input, cause, step and reason that the failure hook received.
type HookCall = (u32, FailureCause, String, String);

impl World {
    pub(super) fn pause_at(&self, point: &'static str) {
        self.armed.lock().unwrap().insert(point);
    }

    /// Makes the next call at `point` fail with a transient error.
    pub(super) fn fail_at(&self, point: &'static str) {
        self.failing.lock().unwrap().insert(point);
    }

    /// Makes the next call at `point` that does not fail otherwise return a fatal error.
    pub(super) fn refuse_at(&self, point: &'static str) {
        self.refusing.lock().unwrap().insert(point);
    }

    /// Makes every call at `point` fail with a transient error, or ends that outage.
    pub(super) fn set_down(&self, point: &'static str, is_down: bool) {
        let mut down = self.down.lock().unwrap();
        let _ = if is_down { down.insert(point) } else { down.remove(point) };
    }

    pub(super) fn failures(&self) -> Vec<HookCall> {
        self.failures.lock().unwrap().clone()
    }

    pub(super) async fn until_paused(&self, point: &str) {
        eventually(point, SOON, async || self.paused.borrow().contains(point)).await;
    }

    pub(super) fn resume(&self) {
        self.paused.send_modify(BTreeSet::clear);
    }

    pub(super) fn calls(&self) -> String {
        self.calls.lock().unwrap().join(" ")
    }

    pub(super) fn is_charged(&self, id: &str) -> bool {
        self.charges.lock().unwrap().get(id) == Some(&true)
    }

    pub(super) async fn pass(&self, point: &'static str) -> anyhow::Result<()> {
        self.calls.lock().unwrap().push(point.to_owned());
        if self.armed.lock().unwrap().remove(point) {
            self.paused.send_modify(|paused| _ = paused.insert(point));
            self.paused.subscribe().wait_for(|paused| !paused.contains(point)).await?;
        }
        anyhow::ensure!(!self.failing.lock().unwrap().remove(point), "{point} is unavailable");
        anyhow::ensure!(!self.down.lock().unwrap().contains(point), "{point} is unavailable");
        // This text must not pass for a cancellation.
        let refusal = acemq::fatal("cancelled: by the carrier");
        anyhow::ensure!(!self.refusing.lock().unwrap().remove(point), refusal);
        Ok(())
    }
}

pub(super) async fn add_effect(connection: &mut Connection, effect: &str) -> sqlx::Result<()> {
    let insert = format!("INSERT INTO effects (id) VALUES ('{effect}')");
    sqlx::raw_sql(AssertSqlSafe(insert)).execute(connection).await.map(drop)
}

async fn hold(cents: u32, step: Step, tx: &mut Tx) -> anyhow::Result<u32> {
    step.state().pass("hold").await?;
    add_effect(tx, &format!("hold {}", step.id())).await?;
    Ok(cents)
}

async fn release(_: u32, step: Step, tx: &mut Tx) -> anyhow::Result<()> {
    step.state().pass("release").await?;
    Ok(add_effect(tx, &format!("release {}", step.id())).await?)
}

pub(super) async fn charge(cents: u32, step: Step) -> anyhow::Result<u32> {
    step.state().charges.lock().unwrap().entry(step.id().to_owned()).or_insert(true);
    step.state().pass("charge").await?;
    Ok(cents)
}

pub(super) async fn refund(_: u32, step: Step) -> anyhow::Result<()> {
    step.state().pass("refund").await.map_err(acemq::fatal)?;
    step.state().charges.lock().unwrap().insert(step.id().to_owned(), false);
    Ok(())
}

pub(super) async fn confirmed(cents: u32, step: Step, tx: &mut Tx) -> anyhow::Result<Option<u32>> {
    let count = format!("SELECT count(*) FROM confirmations WHERE id = '{}'", step.id());
    let count: i64 = sqlx::query_scalar(AssertSqlSafe(count)).fetch_one(&mut **tx).await?;
    step.state().pass("check").await?;
    Ok((count > 0).then_some(cents))
}

pub(super) async fn ticket(cents: u32, step: Step, tx: &mut Tx) -> anyhow::Result<u32> {
    step.state().pass("ticket").await?;
    add_effect(tx, &format!("ticket {}", step.id())).await?;
    Ok(cents)
}

pub(super) async fn ship(cents: u32, step: Step) -> anyhow::Result<u32> {
    step.state().pass("ship").await.map(|()| cents)
}

pub(super) async fn points(cents: u32, step: Step) -> anyhow::Result<u32> {
    step.state().pass("points").await.map(|()| cents)
}

async fn failed(failure: SagaFailure<u32>, step: Step, tx: &mut Tx) -> anyhow::Result<()> {
    add_effect(tx, &format!("failed {}", step.id())).await?;
    step.state().pass("failed").await?;
    let call = (failure.input, failure.cause, failure.step, failure.reason);
    step.state().failures.lock().unwrap().push(call);
    Ok(())
}

pub(super) fn booking<S: TransactionalSagaStore<Transaction = Tx>>(
    store: S,
    world: &World,
    lease: Duration,
) -> DurableSaga<u32, u32, S> {
    Saga::durable("order", store)
        .lease(lease)
        .with_state(world.clone())
        .transactional_step("hold", hold)
        .transactional_compensation(release)
        .external_step("charge", charge, refund)
        // The default for the default lease. The undo of a cancelled call waits for both.
        .timeout(lease / 2)
        .wait_until("confirmed", TWO_DAYS, confirmed)
        .transactional_step("ticket", ticket)
        .build()
        .unwrap()
}

pub(super) async fn add_confirmation(connection: &mut Connection, id: &str) -> sqlx::Result<()> {
    let insert = format!("INSERT INTO confirmations (id) VALUES ('{id}')");
    sqlx::raw_sql(AssertSqlSafe(insert)).execute(connection).await.map(drop)
}

pub(super) struct Hotel {
    pub(super) database: Database,
    pub(super) store: Sagas,
    pub(super) world: World,
    pub(super) saga: Numbers,
}

impl Hotel {
    pub(super) async fn open() -> Self {
        let database = Database::create().await;
        database.execute("CREATE TABLE effects (id VARCHAR(64) NOT NULL)").await;
        database.execute("CREATE TABLE confirmations (id VARCHAR(64) NOT NULL)").await;
        database.execute("CREATE INDEX confirmations_id ON confirmations (id)").await;
        let store = database.sagas().await;
        let world = World::default();
        let saga = booking(store.clone(), &world, LEASE);
        Self { database, store, world, saga }
    }

    /// Like [`open`](Self::open), with a deadline, a failure hook and the pivot `ship`.
    pub(super) async fn with_pivot() -> Self {
        let mut hotel = Self::open().await;
        hotel.saga = hotel
            .builder()
            .deadline(2 * TWO_DAYS)
            .on_failure(failed)
            .transactional_step("hold", hold)
            .transactional_compensation(release)
            .external_step("charge", charge, refund)
            .wait_until("confirmed", TWO_DAYS, confirmed)
            .external_action("ship", ship)
            .pivot()
            .external_action("points", points)
            .build()
            .unwrap();
        hotel
    }

    pub(super) fn builder(&self) -> DurableSagaBuilder<u32, Sagas, World> {
        Saga::durable("order", self.store.clone()).with_state(self.world.clone())
    }

    /// Like [`book`](Self::book), for a booking that is confirmed in advance.
    pub(super) async fn ship(&self) -> SagaWorker {
        self.database.execute("INSERT INTO confirmations (id) VALUES ('b-1')").await;
        self.book().await
    }

    /// Starts the booking `b-1` and a worker.
    pub(super) async fn book(&self) -> SagaWorker {
        let _ = self.saga.start("b-1", &100).await.unwrap();
        self.saga.worker().start()
    }

    /// Starts the booking `b-1`, drops its worker at `point`, and ends the lease.
    pub(super) async fn crash_at(&self, point: &'static str) {
        self.world.pause_at(point);
        let _ = self.saga.start("b-1", &100).await.unwrap();
        // A full worker does not poll. The server could run the claim of a dropped one after the lease
        // has been ended, and so lease the instance again.
        let crashing = self.saga.worker().concurrency(1).start();
        self.world.until_paused(point).await;
        drop(crashing);
        make_due(&self.database).await;
    }

    /// What a webhook's HTTP handler does.
    pub(super) async fn confirm(&self, id: &str) -> NotifyOutcome {
        let mut tx = self.database.pool.begin().await.unwrap();
        add_confirmation(&mut tx, id).await.unwrap();
        let outcome = self.saga.notify(&mut tx, id, "confirmed").await.unwrap();
        tx.commit().await.unwrap();
        outcome
    }

    /// A notification without the row that the step waits for.
    pub(super) async fn nudge(&self) {
        let mut tx = self.database.pool.begin().await.unwrap();
        let outcome = self.saga.notify(&mut tx, "b-1", "confirmed").await.unwrap();
        assert_eq!(outcome, NotifyOutcome::InTime);
        tx.commit().await.unwrap();
    }

    pub(super) async fn cancel(&self, id: &str) -> CancelOutcome {
        self.try_cancel(id).await.unwrap()
    }

    pub(super) async fn try_cancel(&self, id: &str) -> acemq::Result<CancelOutcome> {
        let mut tx = self.database.pool.begin().await.unwrap();
        let outcome = self.saga.cancel(&mut tx, id, "the guest asked").await;
        tx.commit().await.unwrap();
        outcome
    }

    pub(super) async fn until(&self, status: SagaStatus) -> SagaInstance {
        until(&self.store, "b-1", status).await
    }

    /// Waits until `b-1` is neither running nor due.
    pub(super) async fn until_asleep(&self) -> SagaInstance {
        let is_asleep = |stored: acemq::saga::store::StoredSaga| {
            !stored.is_held && stored.due_at.is_some_and(|due| due > stored.read_at)
        };
        let find = async || self.store.find("order/b-1").await.unwrap();
        eventually("b-1 is asleep", SOON, async || find().await.is_some_and(is_asleep)).await;
        self.saga.instances().find("b-1").await.unwrap().unwrap()
    }

    /// Lets time pass until these instances are due, while no worker runs them.
    pub(super) async fn pass_time_until_due(&self, ids: &[&str]) {
        let are_due = async || {
            for id in ids {
                let stored = self.store.find(&format!("order/{id}")).await.unwrap().unwrap();
                if stored.due_at > Some(stored.read_at) {
                    return false;
                }
            }
            true
        };
        tokio::select! {
            passed = self.saga.pass_time(TWO_DAYS) => panic!("nothing became due: {passed:?}"),
            () = eventually("the instances are due", SOON, are_due) => {}
        }
    }

    pub(super) async fn until_halted(&self) -> SagaInstance {
        until_halted(&self.store, "b-1").await
    }

    /// The committed transactional effects of a booking, in alphabetical order.
    pub(super) async fn effects(&self, id: &str) -> String {
        let mut found = Vec::new();
        for effect in ["hold", "release", "ticket"] {
            let count = self.database.count(&format!("effects WHERE id = '{effect} {id}'")).await;
            found.extend((0..count).map(|_| effect));
        }
        found.join(" ")
    }

    pub(super) async fn assert_whole(&self) {
        self.until(SagaStatus::Completed).await;
        assert_eq!(self.effects("b-1").await, "hold ticket");
        assert!(self.world.is_charged("b-1"));
    }

    pub(super) async fn assert_shipped(&self) -> SagaInstance {
        let instance = self.until(SagaStatus::Completed).await;
        assert!(self.world.is_charged("b-1") && self.world.failures().is_empty());
        instance
    }

    pub(super) async fn assert_undone(&self) -> SagaInstance {
        let instance = self.until(SagaStatus::Compensated).await;
        assert_eq!(self.effects("b-1").await, "hold release");
        assert!(!self.world.is_charged("b-1"));
        instance
    }
}
