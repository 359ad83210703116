//! One replica of a service that passes each entry to a subscription, a saga and a pipeline.

use std::{
    any::Any,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use acemq::{
    Client, Event, HandlerError, Message, OutboxRelay, RetryPolicy, Saga,
    consume::Router,
    pipeline::Pipeline,
    saga::{DurableSaga, StepContext},
};
use acemq_sql::{HandlerTransaction, SqlIdempotency, SqlOutbox, SqlSagaStore};
use futures_util::{FutureExt as _, future::BoxFuture};
use serde::{Deserialize, Serialize};
use sqlx::{AssertSqlSafe, Executor, Pool, pool::PoolOptions};

use super::{
    Db, EFFECTS, ON_KNOWN_ACCOUNT, UNLESS_APPLIED,
    changes::{Fields, Steps, Type},
};

pub(super) const SUBSCRIPTION: &str = "ledger";
pub(super) const SAGA: &str = "checkout";
pub(super) const PIPELINE: &str = "archive";

/// The account whose sagas and pipeline runs stay in flight while [`Servers::holds`] is set.
pub(super) const HELD_RUNS: i32 = 0;
/// The account whose events do. Health names one halted key, so these are held only briefly.
pub(super) const HELD_EVENTS: i32 = -1;
/// The error with which they fail meanwhile.
pub(super) const HOLDING: &str = "held by the test";

const TABLES: &str = "
    CREATE TABLE accounts (account INT PRIMARY KEY, entries INT NOT NULL);
    CREATE TABLE entries (account INT, number INT, cents INT)";

type Tx = HandlerTransaction<Db>;

#[derive(Clone)]
pub(super) struct Servers {
    pub(super) broker: String,
    pub(super) database: String,
    pub(super) partitions: Option<u32>,
    pub(super) shares: bool,
    pub(super) holds: Arc<AtomicBool>,
}

impl Servers {
    pub(super) async fn pool(&self) -> Pool<Db> {
        PoolOptions::new().max_connections(6).connect(&self.database).await.expect("connect")
    }

    fn pass(&self, account: i32, held: i32) -> Result<(), HandlerError> {
        let is_held = account == held && self.holds.load(Ordering::Acquire);
        if is_held { Err(HandlerError::from(HOLDING)) } else { Ok(()) }
    }
}

pub(super) async fn create_tables(pool: &Pool<Db>) {
    sqlx::raw_sql(TABLES).execute(pool).await.expect("tables");
    sqlx::raw_sql(EFFECTS).execute(pool).await.expect("effects");
    SqlOutbox::new(pool.clone()).create_table_if_absent().await.expect("outbox");
    SqlIdempotency::new(pool.clone()).create_table_if_absent().await.expect("inbox");
    SqlSagaStore::new(pool.clone()).create_table_if_absent().await.expect("sagas");
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry<F> {
    account: i32,
    number: i32,
    cents: i32,
    #[serde(flatten)]
    fields: F,
}

impl<F> Entry<F> {
    async fn apply(
        &self,
        part: &str,
        to: impl Executor<'_, Database = Db>,
    ) -> Result<(), HandlerError> {
        let Self { account, number, cents, .. } = self;
        let insert = format!(
            "INSERT INTO effects (part, account, number, cents) \
             VALUES ('{part}', {account}, {number}, {cents}) {UNLESS_APPLIED}"
        );
        to.execute(AssertSqlSafe(insert)).await?;
        Ok(())
    }
}

/// An entry as the event whose [`Type`] has the index `N`.
#[derive(Serialize, Deserialize)]
struct Typed<F, const N: usize>(Entry<F>);

impl<F: Fields, const N: usize> Event for Typed<F, N> {
    const EXCHANGE: &str = "entries";
    const TYPE: &str = ["entry.posted", "entry.corrected", "entry.reversed"][N];

    fn ordering_key(&self) -> Option<String> {
        Some(self.0.account.to_string())
    }
}

async fn post<F: Fields, const N: usize>(
    servers: Servers,
    event: Message<Typed<F, N>>,
    tx: &mut Tx,
) -> Result<(), HandlerError> {
    let Typed(entry) = event.payload();
    servers.pass(entry.account, HELD_EVENTS)?;
    entry.apply(SUBSCRIPTION, &mut **tx).await?;
    Ok(())
}

/// Outlasts every deploy of a test.
fn retry() -> RetryPolicy {
    RetryPolicy::fixed(10_000, Duration::from_millis(250))
}

type Checkout<F> = DurableSaga<Entry<F>, (), SqlSagaStore<Db>>;

/// Has no compensation that could hide a failure: a failed instance never books its entry.
fn saga<F: Fields>(
    servers: &Servers,
    pool: &Pool<Db>,
    steps: Steps,
    earlier: &[Steps],
) -> Checkout<F> {
    let mut builder = Saga::durable(SAGA, SqlSagaStore::new(pool.clone()));
    for steps in earlier {
        builder = builder.with_earlier(saga::<F>(servers, pool, steps, &[]));
    }
    let servers = servers.clone();
    let admit = move |entry: Entry<F>, _| {
        std::future::ready(servers.pass(entry.account, HELD_RUNS).map(|()| entry))
    };
    let book = async |entry: Entry<F>, _: StepContext, tx: &mut Tx| {
        entry.apply(SAGA, &mut **tx).await?;
        Ok::<_, HandlerError>(())
    };
    let pass = async |entry: Entry<F>, _: StepContext| Ok::<_, HandlerError>(entry);
    let undo = async |_: Entry<F>, _: StepContext| Ok::<_, HandlerError>(());
    let mut saga = builder.external_step("admit", admit, undo).retry(retry());
    for step in steps {
        saga = saga.external_step(*step, pass, undo).retry(retry());
    }
    saga.transactional_step("book", book).build().expect("a saga")
}

async fn pipeline<F: Fields>(
    mq: &Client,
    servers: &Servers,
    pool: &Pool<Db>,
    steps: Steps,
) -> Pipeline<Entry<F>> {
    let forward = async |entry: Message<Entry<F>>| anyhow::Ok(Some(entry.into_payload()));
    let servers = servers.clone();
    let hold = move |entry: Message<Entry<F>>| {
        let entry = entry.into_payload();
        std::future::ready(servers.pass(entry.account, HELD_RUNS).map(|()| Some(entry)))
    };
    let pool = pool.clone();
    let store = move |entry: Message<Entry<F>>| {
        let pool = pool.clone();
        async move { entry.into_payload().apply(PIPELINE, &pool).await }
    };
    // The first step stamps the route, so a run that is held at the second keeps its release's.
    let mut pipeline = Pipeline::builder(mq, PIPELINE).step("receive", forward).retry(retry());
    pipeline = pipeline.step("admit", hold).retry(retry());
    for step in steps {
        pipeline = pipeline.step(*step, forward).retry(retry());
    }
    pipeline.last("store", store).retry(retry()).start().await.expect("a pipeline")
}

/// Commits an entry with its event, its saga and its pipeline run.
async fn write<F: Fields>(
    mq: Client,
    pool: Pool<Db>,
    saga: Checkout<F>,
    (account, cents, event): (i32, i32, Type),
) -> anyhow::Result<()> {
    let mut tx = pool.begin().await?;
    let next = format!(
        "INSERT INTO accounts VALUES ({account}, 1) {ON_KNOWN_ACCOUNT} entries = accounts.entries + 1"
    );
    tx.execute(AssertSqlSafe(next)).await?;
    let number = AssertSqlSafe(format!("SELECT entries FROM accounts WHERE account = {account}"));
    let number: i32 = sqlx::query_scalar(number).fetch_one(&mut *tx).await?;
    tx.execute(AssertSqlSafe(format!("INSERT INTO entries VALUES ({account}, {number}, {cents})")))
        .await?;

    let entry = Entry { account, number, cents, fields: F::default() };
    let event = match event {
        Type::Posted => mq.record(&Typed::<F, 0>(entry.clone())).await?,
        Type::Corrected => mq.record(&Typed::<F, 1>(entry.clone())).await?,
        Type::Reversed => mq.record(&Typed::<F, 2>(entry.clone())).await?,
    };
    let run = mq.publisher::<Entry<F>>(PIPELINE, "receive").record(&entry).await?;
    let outbox = SqlOutbox::new(pool);
    outbox.add(&mut tx, &event).await?;
    outbox.add(&mut tx, &run).await?;
    let _ = saga.begin(&mut tx, &format!("{account}-{number}"), &entry).await?;
    Ok(tx.commit().await?)
}

type Write = dyn Fn((i32, i32, Type)) -> BoxFuture<'static, anyhow::Result<()>>;

pub(super) struct Replica {
    pub(super) mq: Client,
    pub(super) types: &'static [Type],
    pool: Pool<Db>,
    write: Box<Write>,
    _running: Box<dyn Any>,
}

impl Replica {
    /// Writes and handles `types`, and runs the steps of each of `versions`. New work gets the first.
    pub(super) async fn start<F: Fields>(
        servers: &Servers,
        types: &'static [Type],
        versions: &[Steps],
    ) -> Self {
        // One process may run two routers on a queue only at different addresses.
        let proxy = testkit::Proxy::in_front_of(&servers.broker).await;
        let mq = acemq::connect(proxy.url_for(&servers.broker)).await.expect("connect");
        let pool = servers.pool().await;
        let router =
            types.iter().fold(Router::with_state(servers.clone()), |router, event| match event {
                Type::Posted => router.on_event(post::<F, 0>),
                Type::Corrected => router.on_event(post::<F, 1>),
                Type::Reversed => router.on_event(post::<F, 2>),
            });
        // With one handler, even a light load leaves messages waiting.
        let handlers = if servers.shares { 1 } else { 4 };
        let subscribe = mq.subscribe(SUBSCRIPTION, router).ordered().concurrency(handlers);
        let inbox = SqlIdempotency::new(pool.clone());
        let subscription: Box<dyn Any> = match (servers.partitions, servers.shares) {
            (Some(count), false) => Box::new(
                subscribe.partitions(count).in_transaction(inbox).await.expect("subscribe"),
            ),
            (Some(count), true) => Box::new(
                subscribe.partitions(count).in_shared_transaction(inbox).await.expect("subscribe"),
            ),
            (None, false) => Box::new(subscribe.in_transaction(inbox).await.expect("subscribe")),
            (None, true) => {
                Box::new(subscribe.in_shared_transaction(inbox).await.expect("subscribe"))
            }
        };

        let saga = saga::<F>(servers, &pool, versions[0], &versions[1..]);
        let worker = saga.worker().owned_by(&mq).start();
        let mut pipelines = Vec::new();
        for steps in versions {
            pipelines.push(pipeline::<F>(&mq, servers, &pool, steps).await);
        }
        let relay = OutboxRelay::builder(&mq, SqlOutbox::new(pool.clone())).start();

        Self {
            mq: mq.clone(),
            types,
            pool: pool.clone(),
            write: Box::new(move |entry| {
                write(mq.clone(), pool.clone(), saga.clone(), entry).boxed()
            }),
            _running: Box::new((subscription, worker, pipelines, relay, proxy)),
        }
    }

    pub(super) async fn write(&self, account: i32, cents: i32, event: Type) {
        (self.write)((account, cents, event)).await.expect("write an entry");
    }

    pub(super) async fn stop(self) {
        self.mq.close().await.expect("a graceful shutdown");
        self.pool.close().await;
    }
}
