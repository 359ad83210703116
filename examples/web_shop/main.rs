//! An axum service. `POST /orders` saves an order and its event in one transaction, so either
//! both are saved or neither is.
//!
//! `GET /ready` and `GET /live` are Kubernetes probes, and `GET /health` is a readable report.
//! SIGTERM or Ctrl-C starts a graceful shutdown, and a second signal stops it immediately.
//!
//! ```text
//! cargo run --example web_shop
//! curl -i localhost:3000/orders -H 'content-type: application/json' -d '{"id": "o-1", "item": "a book"}'
//! curl -i localhost:3000/health
//! ```

use std::time::Duration;

use acemq::{
    Client, Exchange, HealthStatus, Message, OutboxRelay, Publisher, Queue, RetryPolicy, Topology,
};
use acemq_sql::SqliteOutbox;
use anyhow::Result;
use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use clap::Parser;
use serde::{Deserialize, Serialize};
use sqlx::sqlite::{SqliteConnectOptions, SqlitePool, SqlitePoolOptions};
use tokio::net::TcpListener;

/// Takes orders over HTTP and packs them.
#[derive(Parser)]
struct Arguments {
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:3000")]
    listen: String,
    /// amqp://user:password@host:port/vhost, or memory://NAME for the in-memory broker.
    #[arg(long, default_value = "memory://web_shop")]
    broker: String,
    /// The SQLite file with the orders and the outbox.
    #[arg(long, default_value = ":memory:")]
    database: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    id: String,
    item: String,
}

/// State shared by all requests.
#[derive(Clone)]
struct Shop {
    mq: Client,
    pool: SqlitePool,
    outbox: SqliteOutbox,
    placed: Publisher<Order>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let file = SqliteConnectOptions::new().filename(&arguments.database).create_if_missing(true);
    // One connection: SQLite has a single writer, and an in-memory database ends with it.
    let pool = SqlitePoolOptions::new()
        .max_connections(1)
        .idle_timeout(None)
        .max_lifetime(None)
        .connect_with(file)
        .await?;
    let create = "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, item TEXT NOT NULL)";
    sqlx::query(create).execute(&pool).await?;
    let outbox = SqliteOutbox::new(pool.clone());
    outbox.create_table_if_absent().await?; // in production, a migration does this

    let mq = acemq::connect(&arguments.broker).await?;
    let running = mq.run_until_signal(); // from here on, a signal starts a graceful shutdown
    let topology = Topology::new()
        .exchange(Exchange::topic("shop"))
        .queue(Queue::new("shop.packing").dead_letters())
        .bind("shop.packing", "shop", "order.placed");
    mq.declare(&topology).await?;

    // A clone of the outbox that the requests use, so that they wake the relay.
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    let retry = RetryPolicy::exponential(5, Duration::from_secs(1), Duration::from_secs(20));
    let _packing = mq.consumer("shop.packing").retry(retry).try_start(pack).await?;

    let shop = Shop {
        placed: mq.publisher("shop", "order.placed"),
        mq: mq.clone(),
        pool: pool.clone(),
        outbox,
    };
    mq.health_check("orders", move || {
        let connection = pool.acquire();
        async { connection.await.map(drop) }
    });

    let service = Router::new()
        .route("/orders", post(place))
        .route("/ready", get(async |State(shop): State<Shop>| code(shop.mq.is_ready())))
        .route("/live", get(async |State(shop): State<Shop>| code(shop.mq.is_live())))
        .route("/health", get(health))
        .with_state(shop);
    let listener = TcpListener::bind(&arguments.listen).await?;
    println!("listening on http://{}", listener.local_addr()?);

    // Requests finish first, then the relay, then the consumer. Committed events that are still
    // unpublished are published after the next start.
    let serve = |stop| axum::serve(listener, service).with_graceful_shutdown(stop);
    Ok(running.serving(serve).await?)
}

/// The status code for a probe.
fn code(is_well: bool) -> StatusCode {
    if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// `GET /health`: a line for each component.
async fn health(State(shop): State<Shop>) -> (StatusCode, String) {
    let health = shop.mq.health().await;
    let lines: Vec<_> =
        health.components.iter().map(|component| format!("{component}\n")).collect();
    (code(health.status != HealthStatus::Down), lines.concat())
}

/// `POST /orders`
async fn place(State(shop): State<Shop>, Json(order): Json<Order>) -> Result<StatusCode, Failure> {
    // The message ID names the event, not just the order, because consumers deduplicate by it.
    let record = shop.placed.record(&order).id(format!("{}:placed", order.id)).await?;

    // On an early return or a client disconnect, the transaction is dropped and rolls back,
    // including the outbox record.
    let mut transaction = shop.pool.begin().await?;
    sqlx::query("INSERT INTO orders (id, item) VALUES ($1, $2)")
        .bind(&order.id)
        .bind(&order.item)
        .execute(&mut *transaction)
        .await?;
    shop.outbox.add(&mut transaction, &record).await?;
    transaction.commit().await?;
    shop.outbox.wake(); // optional: the relay publishes now instead of at its next poll
    Ok(StatusCode::CREATED)
}

async fn pack(message: Message<Order>) -> Result<()> {
    println!("packing {} for order {}", message.payload().item, message.payload().id);
    Ok(())
}

/// An error as an HTTP response.
struct Failure(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        match self.0.downcast_ref() {
            Some(sqlx::Error::Database(error)) if error.is_unique_violation() => {
                (StatusCode::CONFLICT, "there is an order with this id already\n").into_response()
            }
            _ => {
                eprintln!("a request failed: {:#}", self.0);
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}
