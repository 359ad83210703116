//! A booking service whose saga waits for people and webhooks, and can be cancelled.
//!
//! A booking holds rooms and charges a card. From 1,000.00 on, a manager must approve it. The hotel
//! then confirms each room by webhook, and the guest gets a ticket. A refusal, a timeout or the guest's
//! cancellation refunds the card and releases the rooms.
//!
//! | File | Contains |
//! |---|---|
//! | `saga.rs` | the steps |
//! | `http.rs` | the routes that begin, notify and cancel the saga |
//! | `bank.rs` | a simulated bank |
//!
//! ```text
//! cargo run --example booking
//! curl -X PUT localhost:3000/bookings/b-1 --json '{"rooms": 1, "cents": 120000, "card": "visa"}'
//! curl localhost:3000/bookings/b-1
//! curl -X POST localhost:3000/bookings/b-1/approval
//! curl localhost:3000/webhooks/hotel --json '{"booking": "b-1", "room": 1, "is_confirmed": true}'
//! curl -X POST localhost:3000/bookings/b-1/cancellation
//! ```
//!
//! Any number of replicas can share the directory. Kill one at any time: the bookings resume.

mod bank;
mod http;
mod saga;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use acemq_sql::SqliteSagaStore;
use anyhow::{Context as _, Result};
use clap::Parser;
use sqlx::{
    SqlitePool,
    sqlite::{SqliteConnectOptions, SqliteJournalMode},
};
use tokio::net::TcpListener;

use self::bank::Bank;

const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS bookings (
        id TEXT PRIMARY KEY, saga TEXT NOT NULL, is_approved BOOLEAN NOT NULL DEFAULT FALSE);
    CREATE TABLE IF NOT EXISTS holds (booking TEXT NOT NULL, rooms INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS answers (
        booking TEXT, room INTEGER, is_confirmed BOOLEAN NOT NULL, PRIMARY KEY (booking, room));
    CREATE TABLE IF NOT EXISTS points (booking TEXT NOT NULL, points INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS tickets (booking TEXT NOT NULL)";

/// Takes bookings over HTTP.
#[derive(Parser)]
struct Settings {
    /// The directory of booking.sqlite and bank.sqlite, which are created if missing.
    #[arg(long, default_value = ".")]
    directory: PathBuf,
    #[arg(long, default_value = "127.0.0.1:3000")]
    listen: SocketAddr,
    /// The time for the approval, and again for the confirmations.
    #[arg(long, default_value = "48h", value_parser = humantime::parse_duration)]
    answer_within: Duration,
    /// The delay until a booking resumes after a crash.
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    lease: Duration,
    /// Run as the next release, whose new bookings have one more step.
    #[arg(long)]
    loyalty_points: bool,
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter("acemq=warn").init();
    let settings = Settings::parse();
    let pool = open(&settings.directory.join("booking.sqlite"), TABLES).await?;
    let bank = Bank(open(&settings.directory.join("bank.sqlite"), bank::TABLES).await?);
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;

    // An instance is tied to its steps, so a release keeps the older sagas until their bookings end.
    let mut older = Vec::new();
    let mut current = saga::booking(&store, &bank, &settings)?;
    if settings.loyalty_points {
        older.push(current);
        current = saga::booking_with_points(&store, &bank, &settings)?;
    }
    let workers = Vec::from_iter(older.iter().chain([&current]).map(|saga| saga.worker().start()));

    let listener = TcpListener::bind(settings.listen).await.context("listen")?;
    println!("listening on {}", listener.local_addr()?);
    let interrupted = async { _ = tokio::signal::ctrl_c().await };
    let routes = http::routes(http::Service { pool, current, older });
    axum::serve(listener, routes).with_graceful_shutdown(interrupted).await?;
    for worker in workers {
        worker.close().await?;
    }
    Ok(())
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
