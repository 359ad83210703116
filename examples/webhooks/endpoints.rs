//! What a customer can do with an endpoint.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    App,
    dispatch::{commit, lock},
};

#[derive(Deserialize)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    max_in_flight: i32,
    /// Requires a `max_in_flight` of 1.
    #[serde(default)]
    ordered: bool,
}

#[derive(Serialize)]
pub(crate) struct Status {
    enabled: bool,
    pending: i64,
    delivered: i64,
    failed: i64,
    /// The last error of the oldest delivery that has one and is not delivered.
    error: Option<String>,
}

const REGISTER: &str = "
    INSERT INTO endpoints (id, url, max_in_flight, ordered) VALUES ($1, $2, $3, $4)
    ON CONFLICT (id) DO UPDATE SET url = $2, max_in_flight = $3, ordered = $4";

/// A call in flight keeps its lease.
const REOPEN: &str = "
    UPDATE deliveries SET status = 'waiting', due_at = now(), failures = 0, first_failed_at = NULL
    WHERE endpoint = $1 AND status IN ('waiting', 'failed')";

const STATUS: &str = "
    SELECT enabled,
        count(*) FILTER (WHERE status IN ('waiting', 'calling')),
        count(*) FILTER (WHERE status = 'delivered'),
        count(*) FILTER (WHERE status = 'failed'),
        (SELECT error FROM deliveries
         WHERE endpoint = $1 AND status <> 'delivered' AND error IS NOT NULL ORDER BY id LIMIT 1)
    FROM endpoints e LEFT JOIN deliveries ON endpoint = e.id WHERE e.id = $1 GROUP BY e.id";

/// Creates or changes an endpoint.
pub(crate) async fn register(app: &App, id: &str, endpoint: &Endpoint) -> Result<()> {
    let Endpoint { url, max_in_flight, ordered } = endpoint;
    // The upsert locks the row.
    let mut tx = app.pool.begin().await?;
    let upsert = sqlx::query(REGISTER).bind(id).bind(url).bind(max_in_flight).bind(ordered);
    upsert.execute(&mut *tx).await?;
    commit(app, tx, id).await
}

/// Saves a delivery for each event. The lock makes the order of their ids that of the commits.
pub(crate) async fn accept(app: &App, id: &str, events: &[Value]) -> Result<()> {
    let bodies: Vec<String> = events.iter().map(Value::to_string).collect();
    let mut tx = lock(app, id).await?;
    let insert = sqlx::query("INSERT INTO deliveries (endpoint, body) SELECT $1, unnest($2)");
    insert.bind(id).bind(bodies).execute(&mut *tx).await?;
    commit(app, tx, id).await
}

/// Enables an endpoint, ends its pause, and gives all that it has missed fresh attempts.
pub(crate) async fn redeliver(app: &App, id: &str) -> Result<()> {
    let mut tx = lock(app, id).await?;
    let enable = "UPDATE endpoints SET enabled = true, paused_until = NULL WHERE id = $1";
    sqlx::query(enable).bind(id).execute(&mut *tx).await?;
    sqlx::query(REOPEN).bind(id).execute(&mut *tx).await?;
    commit(app, tx, id).await
}

pub(crate) async fn status(app: &App, id: &str) -> Result<Status> {
    let (enabled, pending, delivered, failed, error) =
        sqlx::query_as(STATUS).bind(id).fetch_one(&app.pool).await?;
    Ok(Status { enabled, pending, delivered, failed, error })
}
