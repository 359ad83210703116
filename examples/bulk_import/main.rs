//! Imports large documents for many tenants, on any number of replicas. Each line of a document is a
//! chunk, which goes to an API that has one rate limit for all of them.
//! `docs/how-to/bulk-jobs.md` explains the design.
//!
//! | File | Contains |
//! |---|---|
//! | `window.rs` | the rule for which of a tenant's chunks are in the queue |
//! | `imports.rs` | upload, split, cancel, progress and the final step |
//! | `chunks.rs` | the handler that calls the API within the shared limit |
//! | `api.rs`, `http.rs` | the request to the API, and the HTTP routes |
//! | `settings.rs`, `database.rs` | flags, the pool and the tables |
//!
//! ```text
//! cargo run -p acemq-examples --example bulk_import -- --database postgres://localhost/imports
//! seq 20000 | curl -X PUT localhost:3000/tenants/acme/documents/catalogue --data-binary @-
//! seq 10 | curl -X PUT localhost:3000/tenants/zenith/documents/prices --data-binary @-
//! curl localhost:3000/imports/2
//! curl -X DELETE localhost:3000/imports/1
//! ```

mod api;
mod chunks;
mod database;
mod http;
mod imports;
mod settings;
mod window;

use std::{sync::Arc, time::Duration};

use acemq::{
    Client, OutboxRelay, Recurring, RetryPolicy,
    consume::{RateLimit, Router},
    maintenance::Maintenance,
};
use acemq_sql::{PostgresIdempotency, PostgresOutbox};
use clap::Parser as _;
use sqlx::PgPool;
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

use crate::{imports::SweepDue, settings::Settings};

/// A handler holds no database connection while it waits for the limit or the API, so there can be many.
const HANDLERS: usize = 50;
const DAY: Duration = Duration::from_hours(24);

/// The state that requests and handlers share.
#[derive(Clone)]
struct App {
    mq: Client,
    pool: PgPool,
    outbox: PostgresOutbox,
    api_limit: RateLimit,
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
    let inbox = PostgresIdempotency::new(pool.clone());
    inbox.create_table_if_absent().await?;
    let mq = acemq::connect(&settings.broker).await?;
    let running = mq.run_until_signal();
    let listener = TcpListener::bind(&settings.listen).await?;
    let api_limit = RateLimit::per_second(settings.rate.get()).shared(inbox.clone(), "embeddings");
    let app = App { mq: mq.clone(), pool, outbox: outbox.clone(), api_limit, settings };

    // These handlers fail only if our own database does, so they retry until that recovers.
    let until_recovered = RetryPolicy::fixed(u32::MAX, Duration::from_secs(2));
    let router = || Router::with_state(app.clone());
    let _imports = mq
        .subscribe("imports", router().on_event(imports::split).on_event(imports::sweep))
        .concurrency(4)
        .retry(until_recovered.clone())
        .await?;
    let _chunks = mq
        .subscribe("imports.chunks", router().on_event(chunks::embed))
        .on_dead_letter(router().on_event(chunks::give_up))
        .concurrency(HANDLERS)
        .retry(until_recovered)
        .await?;
    let _reports = mq
        .subscribe("imports.reports", Router::new().on_event(imports::report))
        .in_transaction(inbox.clone())
        .await?;

    let sweeps = Recurring::every("imports.sweep", app.settings.sweep_every);
    let _sweeps = sweeps.start(&mq, outbox.clone(), |_| SweepDue {}).await?;
    // The lease is how long a killed replica delays the records that it had claimed.
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).lease(Duration::from_secs(10)).start();
    let _purges = Maintenance::builder(&mq).outbox(outbox, DAY).idempotency(inbox).start();

    println!("listening on http://{}", listener.local_addr()?);
    let serve = |stop| axum::serve(listener, http::routes(app)).with_graceful_shutdown(stop);
    Ok(running.serving(serve).await?)
}
