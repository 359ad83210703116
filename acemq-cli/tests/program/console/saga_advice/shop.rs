//! Two order sagas whose surroundings a test controls, and an operator who does as the CLI says.

use std::{sync::Arc, time::Duration};

use acemq::{
    Envelope, HandlerError, OutboxRecord, Saga,
    saga::{DurableSaga, SagaFailure, SagaInstance, StepContext},
};
use acemq_sql::{SqlOutbox, SqliteSagaStore, SqliteTx};
use parking_lot::Mutex;
use sqlx::SqlitePool;

use crate::{
    console::PATIENCE,
    database::Database,
    support::{Ended, Run as _, acemq},
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    /// From now on, this step fails with a fatal error.
    Refuses(&'static str),
    /// From now on, this call gets no answer, or this wait finds nothing.
    IsSilent(&'static str),
    Recovers,
    Starts,
    HourPasses,
    Reply(&'static str, Result<(), &'static str>),
    /// Runs the command whose advice in `saga show` has the first text. Its preview, or else its
    /// output, must have the second.
    Follow(&'static str, &'static str),
}

#[derive(Default)]
struct World {
    fault: Option<Event>,
    effects: Vec<&'static str>,
}

type Step = StepContext<Arc<Mutex<World>>>;
type Outcome<T> = Result<T, HandlerError>;

fn perform(name: &'static str, step: &Step) -> Outcome<()> {
    let mut world = step.state().lock();
    match world.fault {
        Some(Event::Refuses(at)) if at == name => Err(acemq::fatal("declined").into()),
        Some(Event::IsSilent(at)) if at == name => Err(acemq::in_doubt("no answer").into()),
        _ => {
            world.effects.push(name);
            Ok(())
        }
    }
}

fn send(name: &'static str, step: &Step) -> Outcome<[OutboxRecord; 1]> {
    perform(name, step)?;
    Ok([OutboxRecord::new("", name, "application/json", "null", &Envelope::new(name))?])
}

async fn delivered((): (), step: Step, _: &mut SqliteTx) -> Outcome<Option<()>> {
    let is_silent = matches!(step.state().lock().fault, Some(Event::IsSilent("delivered")));
    Ok((!is_silent).then_some(()))
}

async fn hook(_: SagaFailure<()>, step: Step, _: &mut SqliteTx) -> Outcome<()> {
    perform("hook", &step)
}

pub(super) struct Shop {
    pub(super) database: Database,
    pool: SqlitePool,
    store: SqliteSagaStore,
}

/// What the pivot `ship` and the later step `points` are.
#[derive(Clone, Copy)]
pub(super) enum Steps {
    Calls,
    Commands,
}

impl Shop {
    pub(super) async fn new() -> Self {
        let database = Database::sqlite();
        let url = format!("{}?mode=rwc", database.url);
        let pool = SqlitePool::connect(&url).await.expect("a pool");
        let outbox = SqlOutbox::new(pool.clone());
        outbox.create_table_if_absent().await.expect("the outbox");
        let store = SqliteSagaStore::new(pool.clone()).outbox(outbox);
        store.create_table_if_absent().await.expect("the saga table");
        Self { database, pool, store }
    }

    pub(super) fn order(&self, steps: Steps, id: &'static str) -> Order<'_> {
        let world = Arc::new(Mutex::new(World::default()));
        let charged = Saga::durable("order", self.store.clone())
            .with_state(Arc::clone(&world))
            .on_failure(hook)
            .external_step(
                "charge",
                async |(): (), step: Step| perform("charge", &step),
                async |(): (), step: Step| perform("refund", &step),
            );
        let saga = match steps {
            Steps::Calls => charged
                .external_action("ship", async |(): (), step: Step| perform("ship", &step))
                .pivot()
                .wait_until("delivered", Duration::from_mins(30), delivered)
                .external_action("points", async |(): (), step: Step| perform("points", &step))
                .build(),
            Steps::Commands => charged
                .message_action::<()>("ship", async |(): (), step: Step| send("ship", &step))
                .pivot()
                .message_action::<()>("points", async |(): (), step: Step| send("points", &step))
                .build(),
        };
        Order { shop: self, saga: saga.expect("a saga"), id, world }
    }

    pub(super) fn run(&self, line: &str) -> Ended {
        let mut command = acemq([]);
        command.args(shlex::split(line).expect(line));
        if !line.starts_with("saga") {
            command.arg("--no-management").env("ACEMQ_URL", testkit::amqp4_url());
        }
        command.env("ACEMQ_DATABASE_URL", &self.database.url).env("COLUMNS", "400").ended()
    }
}

pub(super) struct Order<'a> {
    shop: &'a Shop,
    saga: DurableSaga<(), (), SqliteSagaStore>,
    id: &'static str,
    world: Arc<Mutex<World>>,
}

impl Order<'_> {
    /// The calls that succeeded and the commands that were sent, in order.
    pub(super) fn effects(&self) -> String {
        self.world.lock().effects.join(" ")
    }

    pub(super) fn show(&self) -> Ended {
        self.shop.run(&format!("saga show order/{}", self.id)).done()
    }

    pub(super) async fn play(&self, events: &[Event]) {
        for &event in events {
            match event {
                Event::Refuses(_) | Event::IsSilent(_) | Event::Recovers => {
                    self.world.lock().fault = Some(event);
                    continue;
                }
                Event::Starts => _ = self.saga.start(self.id, &()).await.expect("a start"),
                Event::HourPasses => {
                    let worker = self.saga.worker().start();
                    self.saga.pass_time(Duration::from_hours(1)).await.expect("an hour");
                    worker.close().await.expect("a close");
                }
                Event::Reply(step, reply) => self.reply(step, reply).await,
                Event::Follow(advice, expected) => self.follow(advice, expected),
            }
            self.work().await;
        }
    }

    async fn reply(&self, step: &str, reply: Result<(), &str>) {
        let envelope = Envelope::new("reply").with_correlation_id(format!("order/{}", self.id));
        let mut transaction = self.shop.pool.begin().await.expect("a transaction");
        self.saga.route_reply(&mut transaction, &envelope, step, reply).await.expect("a reply");
        transaction.commit().await.expect("a commit");
    }

    fn follow(&self, advice: &str, expected: &str) {
        let help = self.show().stderr;
        let line = help.lines().find(|line| line.contains(advice));
        let command = line.and_then(command_in).expect(&help);
        let ended = self.shop.run(command);
        let output = ended.text() + &ended.stderr;
        assert!(output.contains(expected), "{command}: {output}");
        if output.contains("run it again with --yes") {
            self.shop.run(&format!("{command} --yes")).done();
        }
    }

    /// Runs a worker until the instance has ended, has halted or is due only after a delay.
    async fn work(&self) {
        let is_at_rest = |instance: SagaInstance| {
            let at_once = instance.updated_at + Duration::from_millis(100);
            !instance.is_held && instance.due_at.is_none_or(|due| due > at_once)
        };
        let worker = self.saga.worker().start();
        testkit::eventually(self.id, PATIENCE, async || {
            self.saga.instances().find(self.id).await.expect("a read").is_some_and(is_at_rest)
        })
        .await;
        worker.close().await.expect("a close");
    }
}

/// The arguments of the command that a line of advice ends with.
pub(super) fn command_in(line: &str) -> Option<&str> {
    line.rsplit_once("`acemq ")?.1.strip_suffix('`')
}
