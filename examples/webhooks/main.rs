//! Delivers webhooks to customers' endpoints, on any number of replicas. Each endpoint has a limit
//! of calls in flight, is paused when it answers 429, and is disabled when it is dead.
//! `docs/how-to/webhooks.md` explains the design.
//!
//! | File | Contains |
//! |---|---|
//! | `dispatch.rs` | the handler, and the rule for when an endpoint may be called |
//! | `endpoints.rs` | registration, new events, redelivery and status |
//! | `call.rs` | the HTTP request to an endpoint |
//! | `http.rs` | the HTTP routes |
//! | `settings.rs`, `database.rs` | flags, the pool and the tables |
//!
//! ```text
//! cargo run -p acemq-examples --example webhooks -- --database postgres://localhost/webhooks
//! curl -X PUT localhost:3000/endpoints/acme --json '{"url": "http://localhost:8000/hook", "max_in_flight": 4}'
//! curl localhost:3000/endpoints/acme/events --json '[{"order": 1}, {"order": 2}]'
//! curl localhost:3000/endpoints/acme
//! curl -X POST localhost:3000/endpoints/acme/redeliver
//! ```
//!
//! # A simpler job queue
//!
//! To see and steer each job without a limit for each customer, run the call as a saga instead, with one
//! `external_step` and an undo that does nothing. It starts in your transaction, and its id keeps a job
//! from being added twice. The step takes `RetryPolicy::delays` and can return `snooze`, and
//! `on_failure` runs after its last attempt. `acemq saga list --retrying` then shows each job's attempts
//! and last error, and `acemq saga resume` tries it again at once.

mod call;
mod database;
mod dispatch;
mod endpoints;
mod http;
mod settings;

use std::{sync::Arc, time::Duration};

use acemq::{Client, OutboxRelay, RetryPolicy, consume::Router, maintenance::Maintenance};
use acemq_sql::PostgresOutbox;
use clap::Parser as _;
use sqlx::PgPool;
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

use crate::settings::Settings;

/// A call holds a handler but no database connection, so there can be many.
const HANDLERS: usize = 100;

/// The state that requests and handlers share.
#[derive(Clone)]
struct App {
    mq: Client,
    pool: PgPool,
    outbox: PostgresOutbox,
    settings: Arc<Settings>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let settings = Arc::new(Settings::parse());
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();

    let pool = database::open(&settings.database).await?;
    let outbox = PostgresOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?;
    let mq = acemq::connect(&settings.broker).await?;
    let running = mq.run_until_signal();
    let listener = TcpListener::bind(&settings.listen).await?;
    let app = App { mq: mq.clone(), pool, outbox: outbox.clone(), settings };

    // The handler fails only if our own database does, so it retries until that recovers.
    let _calls = mq
        .subscribe("webhooks.calls", Router::with_state(app.clone()).on_event(dispatch::call_next))
        .concurrency(HANDLERS)
        .retry(RetryPolicy::fixed(u32::MAX, Duration::from_secs(5)))
        .await?;
    // The lease is how long a killed replica delays the records that it had claimed.
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).lease(Duration::from_secs(10)).start();
    let _purges = Maintenance::builder(&mq).outbox(outbox, Duration::from_hours(24)).start();

    println!("listening on http://{}", listener.local_addr()?);
    let serve = |stop| axum::serve(listener, http::routes(app)).with_graceful_shutdown(stop);
    Ok(running.serving(serve).await?)
}
