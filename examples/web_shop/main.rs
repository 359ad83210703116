//! A complete service, of which any number of replicas can run. It takes orders over HTTP, packs
//! them, and ships each one once it is both packed and paid. It cancels orders that are not paid in
//! time or cannot be packed, mails the customer, and writes a daily report.
//!
//! | File | Contains |
//! |---|---|
//! | `events.rs` | the events and their names |
//! | `shop.rs` | the business logic |
//! | `wiring.rs` | queues, consumers, the relay, the recurring job, probes and shutdown |
//! | `http.rs` | the HTTP routes |
//! | `settings.rs`, `database.rs` | flags, the pool and the tables |
//! | `definitions.json` | its queues, exchanges and bindings, for a broker on which it may configure nothing |
//!
//! ```text
//! cargo run -p acemq-examples --example web_shop -- --pay-within 30s
//! curl -i localhost:3000/orders -H 'content-type: application/json' -d '{"id": "o-1", "item": "a book"}'
//! curl -i -X POST localhost:3000/orders/o-1/payment
//! curl localhost:3000/orders/o-1
//! curl localhost:3000/health
//! ```
//!
//! SIGTERM or Ctrl-C starts a graceful shutdown, and a second signal stops it immediately.

#![expect(clippy::duplicate_mod, reason = "the service is compiled once for each database")]

mod database;
mod events;
mod settings;

use clap::Parser as _;
use tracing_subscriber::EnvFilter;

// sqlx selects the database at compile time. Your service needs only one of these two modules.
#[path = "."]
mod postgres {
    type Db = sqlx::Postgres;
    mod http;
    mod shop;
    pub(crate) mod wiring;
}

#[path = "."]
mod sqlite {
    type Db = sqlx::Sqlite;
    mod http;
    mod shop;
    pub(crate) mod wiring;
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let settings = settings::Settings::parse();
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn,acemq=info".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    match settings.database.split_once("://") {
        Some(("postgres" | "postgresql", _)) => {
            postgres::wiring::run(database::postgres(&settings.database).await?, settings).await
        }
        Some((scheme, _)) => anyhow::bail!(
            "cannot open a {scheme}:// database; pass a postgres:// URL or the path of an SQLite file"
        ),
        None => sqlite::wiring::run(database::sqlite(&settings.database).await?, settings).await,
    }
}
