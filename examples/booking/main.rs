//! A booking service whose saga waits for people and webhooks, and can be cancelled until it issues a
//! ticket.
//!
//! A booking holds rooms. From 1,000.00 on, a manager must approve it. The bank reports the payment by
//! webhook, and the hotel confirms each room. Until then, a refusal, a timeout or the guest's
//! cancellation refunds the payment and releases the rooms. The ticket cannot be taken back, so the
//! loyalty points after it are retried for as long as it takes.
//!
//! | File | Contains |
//! |---|---|
//! | `saga.rs` | the steps, the pivot and the failure hook |
//! | `http.rs` | the routes that begin, notify and cancel the saga |
//! | `refunds.rs` | refunds through the outbox |
//! | `partners.rs` | a simulated bank, ticket office and loyalty programme |
//!
//! ```text
//! cargo run -p acemq-examples --example booking -- --loyalty-points
//! curl -X PUT localhost:3000/bookings/b-1 --json '{"guest": "Ada", "rooms": 1, "cents": 120000}'
//! curl localhost:3000/bookings/b-1
//! curl -X POST localhost:3000/bookings/b-1/approval
//! curl localhost:3000/webhooks/bank --json '{"id": "p-1", "booking": "b-1", "cents": 120000}'
//! curl localhost:3000/webhooks/hotel --json '{"booking": "b-1", "room": 1, "is_confirmed": true}'
//! curl -i -X POST localhost:3000/bookings/b-1/cancellation
//! ```
//!
//! With `--broker amqp://…`, any number of replicas can share the directory. Kill one at any time: the
//! bookings and their refunds resume.

mod http;
mod partners;
mod refunds;
mod saga;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use acemq::{OutboxRelay, consume::Router};
use acemq_sql::{SqliteOutbox, SqliteSagaStore};
use anyhow::{Context as _, Result};
use clap::Parser;
use sqlx::{
    SqlitePool,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};
use tokio::net::TcpListener;

use self::{partners::Partners, refunds::Refunds, saga::Shared};

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS bookings (
        id TEXT PRIMARY KEY, status TEXT NOT NULL DEFAULT 'pending',
        is_approved BOOLEAN NOT NULL DEFAULT FALSE);
    CREATE TABLE IF NOT EXISTS holds (booking TEXT NOT NULL, rooms INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS payments (
        id TEXT PRIMARY KEY, booking TEXT NOT NULL, cents INTEGER NOT NULL,
        is_refunded BOOLEAN NOT NULL DEFAULT FALSE);
    CREATE TABLE IF NOT EXISTS answers (
        booking TEXT, room INTEGER, is_confirmed BOOLEAN NOT NULL, PRIMARY KEY (booking, room))";

/// Takes bookings over HTTP.
#[derive(Parser)]
struct Settings {
    /// The directory of booking.sqlite and partners.sqlite, which are created if missing.
    #[arg(long, default_value = ".")]
    directory: PathBuf,
    /// The broker for the refunds. The in-memory one loses its queue when the process ends.
    #[arg(long, default_value = "memory://booking")]
    broker: String,
    #[arg(long, default_value = "127.0.0.1:3000")]
    listen: SocketAddr,
    /// The time for the approval, and again for the payment and for the confirmations.
    #[arg(long, default_value = "48h", value_parser = duration)]
    answer_within: Duration,
    /// The delay until a booking or a refund resumes after a crash.
    #[arg(long, default_value = "10s", value_parser = duration)]
    lease: Duration,
    /// Run as the second release, whose new bookings have one more step.
    #[arg(long)]
    loyalty_points: bool,
}

/// Parses a duration in hours or smaller units, such as `30s` or `1h 30m`.
fn duration(text: &str) -> Result<Duration, jiff::Error> {
    jiff::fmt::friendly::SpanParser::new().parse_unsigned_duration(text)
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter("acemq=warn").init();
    let settings = Settings::parse();
    let pool = open(&settings.directory.join("booking.sqlite"), TABLES).await?;
    let partners = open(&settings.directory.join("partners.sqlite"), partners::TABLES).await?;
    let partners = Partners(partners);
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let outbox = SqliteOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;

    let mq = acemq::connect(&settings.broker).await?;
    let bank = Router::with_state(partners.clone()).on_event(refunds::call_bank);
    let _bank = mq.subscribe("booking.refunds", bank).concurrency(8).await?;
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).lease(settings.lease).start();
    let refunds = Refunds { mq: mq.clone(), outbox };
    let saga = saga::booking(&store, &Shared { partners, refunds: refunds.clone() }, &settings)?;
    let _worker = saga.worker().owned_by(&mq).start();

    let listener = TcpListener::bind(settings.listen).await.context("listen")?;
    println!("listening on {}", listener.local_addr()?);
    let routes = http::routes(http::Service { pool, saga, refunds });
    let serve = |stop| axum::serve(listener, routes).with_graceful_shutdown(stop);
    Ok(mq.run_until_signal().serving(serve).await?)
}

async fn open(file: &Path, tables: &'static str) -> Result<SqlitePool> {
    let options = SqliteConnectOptions::new()
        .filename(file)
        .create_if_missing(true)
        .journal_mode(SqliteJournalMode::Wal)
        .busy_timeout(Duration::from_secs(20));
    let pool = SqlitePool::connect_with(options).await;
    let pool = pool.with_context(|| format!("open {}", file.display()))?;
    sqlx::raw_sql(tables).execute(&pool).await?;
    Ok(pool)
}
