//! What a worker process does, and the points at which it may end itself.

mod biller;
mod bookkeeper;
mod consumer;
mod fuse;
mod inspector;
mod packer;
mod payer;
mod proxy;
mod relay;
mod reminder;
mod transaction;
mod writer;

use std::{path::PathBuf, sync::Arc, time::Duration};

use acemq::{
    Client, ConsumeContext, ConsumeInterceptor, HandlerError, RelayOrder, SharedOutboxStore,
};
use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

pub(crate) use self::{
    consumer::Batches,
    fuse::{Fuse, Point},
    relay::BATCH as RELAY_BATCH,
    transaction::Fused,
};
use crate::{
    ledger::{Deed, Ledger},
    names::Names,
    shop::Shop,
    tables::{self, Tables},
};

/// How long to wait before a broker is tried again.
const REDIAL: Duration = Duration::from_millis(250);

/// What a worker process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Role {
    /// Saves orders and adds their records to the outbox, several to a transaction.
    Writer,
    /// Publishes the outbox.
    Relay,
    /// Handles each message once in effect, with an idempotency store or in a transaction.
    Consumer,
    /// Charges an order, begins its saga and adds its posting to an outbox, in one transaction.
    Biller,
    /// Publishes that outbox, in order for each key.
    Courier,
    /// Consumes the partitions of postings, in order for each customer.
    Bookkeeper,
    /// Drives the sagas, and answers for the bank.
    Payer,
    /// Runs the pipeline.
    Packer,
    /// Schedules a reminder for each order, and receives it.
    Reminder,
    /// Hangs and crashes on planted orders, and dispatches orders behind a circuit breaker.
    Inspector,
    /// Duplicates and reorders messages on their way to the consumers.
    Proxy,
}

impl Role {
    /// The roles of every run.
    pub(crate) const CORE: [Self; 3] = [Self::Writer, Self::Relay, Self::Consumer];
    /// The roles that a chaos run adds, beside its proxy.
    pub(crate) const SHOP: [Self; 7] = [
        Self::Biller,
        Self::Courier,
        Self::Bookkeeper,
        Self::Payer,
        Self::Packer,
        Self::Reminder,
        Self::Inspector,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Writer => "writer",
            Self::Relay => "relay",
            Self::Consumer => "consumer",
            Self::Biller => "biller",
            Self::Courier => "courier",
            Self::Bookkeeper => "bookkeeper",
            Self::Payer => "payer",
            Self::Packer => "packer",
            Self::Reminder => "reminder",
            Self::Inspector => "inspector",
            Self::Proxy => "proxy",
        }
    }

    /// How many processes of it run at once.
    pub(crate) fn crew(self) -> usize {
        match self {
            Self::Proxy => 1,
            Self::Relay => 3,
            _ => 2,
        }
    }

    /// Whether a promise rests on its clock: due times do, and the order of several hosts' records.
    pub(crate) fn needs_true_clock(self) -> bool {
        matches!(self, Self::Biller | Self::Reminder | Self::Proxy)
    }

    /// Where it may end itself.
    pub(crate) fn points(self) -> &'static [Point] {
        match self {
            Self::Writer => &[Point::BeforeCommit, Point::InCommit, Point::AfterCommit],
            Self::Payer => &[Point::InHandler],
            Self::Inspector | Self::Proxy => &[],
            Self::Relay | Self::Courier => {
                &[Point::AfterClaim, Point::BeforeMark, Point::InMark, Point::AfterMark]
            }
            Self::Consumer | Self::Biller | Self::Bookkeeper | Self::Packer | Self::Reminder => &[
                Point::AfterClaim,
                Point::InHandler,
                Point::BeforeConfirm,
                Point::InConfirm,
                Point::AfterConfirm,
            ],
        }
    }
}

/// What a worker process is told.
#[derive(Args, Clone, Debug)]
pub(crate) struct Task {
    #[arg(long)]
    pub(crate) role: Role,
    /// This process's own name: its role, its place in the crew and which life of that it is.
    #[arg(long)]
    pub(crate) life: String,
    /// The run's name, which is in those of its tables and queues.
    #[arg(long)]
    pub(crate) run: String,
    #[arg(long)]
    pub(crate) broker: String,
    #[arg(long)]
    pub(crate) database: String,
    /// The lease of claims, in milliseconds.
    #[arg(long)]
    pub(crate) lease: u64,
    /// Whether a consumer's effects are in the transaction of its claims.
    #[arg(long)]
    pub(crate) transactional: bool,
    /// Whether a consumer handles batches.
    #[arg(long)]
    pub(crate) batch: bool,
    /// Orders a second, of all writers together.
    #[arg(long)]
    pub(crate) rate: Option<u32>,
    #[arg(long)]
    pub(crate) seed: u64,
    /// The file to write down in what was done.
    #[arg(long)]
    pub(crate) ledger: PathBuf,
    /// Where to end itself.
    #[arg(long, requires = "nth")]
    pub(crate) point: Option<Point>,
    /// And at which time that it comes there.
    #[arg(long)]
    pub(crate) nth: Option<u32>,
}

/// What every worker has.
struct Worker {
    life: String,
    names: Names,
    broker: String,
    lease: Duration,
    transactional: bool,
    batch: bool,
    rate: Option<u32>,
    tables: Arc<dyn Tables>,
    ledger: Arc<Ledger>,
    fuse: Arc<Fuse>,
    random: fastrand::Rng,
    /// Cancelled when this process is asked to end in an orderly way.
    stop: CancellationToken,
}

/// Does a worker's work until standard input ends.
pub(crate) async fn work(task: Task) -> Result<()> {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "acemq=info".into());
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_env_filter(filter)
        .init();
    let lease = Duration::from_millis(task.lease);
    let ledger = Arc::new(Ledger::create(&task.ledger)?);
    let mut random = fastrand::Rng::with_seed(task.seed);
    // Each life prefers another node of a cluster.
    let mut nodes: Vec<&str> = task.broker.split(',').collect();
    random.shuffle(&mut nodes);
    let worker = Worker {
        tables: tables::open(&task.database, &task.run, lease)?,
        names: Names::of(&task.run),
        fuse: Arc::new(Fuse::new(task.point.zip(task.nth), Arc::clone(&ledger), random.fork())),
        life: task.life,
        broker: nodes.join(","),
        rate: task.rate,
        lease,
        transactional: task.transactional,
        batch: task.batch,
        ledger,
        random,
        stop: stop_with_input(),
    };
    let fuse = Arc::clone(&worker.fuse);
    let shop = || Shop::open(&task.database, lease, Some(fuse));
    match task.role {
        Role::Writer => writer::run(worker).await,
        Role::Relay => relay::run(worker.tables.outbox(), RelayOrder::Relaxed, worker).await,
        Role::Consumer => consumer::run(worker).await,
        Role::Courier => {
            relay::run(SharedOutboxStore::new(shop()?.outbox), RelayOrder::PerKey, worker).await
        }
        Role::Biller => biller::run(worker, shop()?).await,
        Role::Bookkeeper => bookkeeper::run(worker, shop()?).await,
        Role::Payer => payer::run(worker, shop()?).await,
        Role::Packer => packer::run(worker, shop()?).await,
        Role::Reminder => reminder::run(worker, shop()?).await,
        Role::Inspector => inspector::run(worker, shop()?).await,
        Role::Proxy => proxy::run(worker).await,
    }
}

/// Cancelled when standard input ends: the driver has closed it, or is gone itself.
fn stop_with_input() -> CancellationToken {
    let stop = CancellationToken::new();
    let stopping = stop.clone();
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        stopping.cancel();
    });
    stop
}

impl Worker {
    /// A connection to the broker, which may be down just now; none when asked to end meanwhile.
    async fn connect(&self) -> Option<Client> {
        loop {
            let connect = acemq::connect(&*self.broker).client_name(&*self.life);
            match connect.intercept_consume(Redeliveries(Arc::clone(&self.ledger))).await {
                Ok(client) => return Some(client),
                Err(error) => eprintln!("{error}"),
            }
            if !self.goes_on_after(REDIAL).await {
                return None;
            }
        }
    }

    /// Connects, starts something and keeps it until this process is asked to end. A server may go
    /// away during the start, which is then tried again.
    async fn serve<T>(&self, start: impl AsyncFn(&Client) -> acemq::Result<T>) -> Result<()> {
        let Some(mq) = self.connect().await else { return Ok(()) };
        loop {
            match start(&mq).await {
                Ok(_running) => {
                    self.stop.cancelled().await;
                    return Ok(mq.close().await?);
                }
                Err(error) if error.is_transient() => eprintln!("{error}"),
                Err(error) => return Err(error.into()),
            }
            if !self.goes_on_after(REDIAL).await {
                return Ok(());
            }
        }
    }

    /// Waits that long; `false` when asked to end meanwhile.
    async fn goes_on_after(&self, pause: Duration) -> bool {
        tokio::select! {
            () = self.stop.cancelled() => false,
            () = tokio::time::sleep(pause) => true,
        }
    }
}

/// Records redelivered messages in the ledger.
struct Redeliveries(Arc<Ledger>);

impl ConsumeInterceptor for Redeliveries {
    fn before_handle(&self, context: &mut ConsumeContext) -> Result<(), HandlerError> {
        if context.redelivered {
            let envelope = &context.envelope;
            let name = format!("{}/{}/{}", context.queue, envelope.id(), envelope.attempt());
            self.0.note(Deed::Redelivered, std::iter::once(&*name));
        }
        Ok(())
    }
}

/// The message of an order.
#[derive(Debug, serde::Deserialize, serde::Serialize)]
pub(crate) struct Order {
    pub(crate) order: String,
}

impl Order {
    fn body(id: &str) -> Result<String> {
        serde_json::to_string(&Self { order: id.to_owned() }).context("encode an order")
    }
}
