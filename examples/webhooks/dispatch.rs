//! Decides when each endpoint is called, and calls it.
//!
//! Deliveries wait in their table. A message only says that an endpoint may have work, so a
//! duplicate or late one does no harm. Every change to an endpoint happens between [`lock`] and
//! [`commit`], which leaves a message or a timer for the endpoint's next call.
//!
//! - **The limit.** An endpoint's leases are counted under its row lock. A duplicate message therefore
//!   finds the limit reached, or starts a call that was due anyway.
//! - **A crash.** A lease lasts twice the call's timeout, because the endpoint may still be working on
//!   the dead replica's call. A deploy lets calls finish, so it waits for no lease.
//! - **A 429** sets the endpoint's `paused_until`, and counts as no failure. Every claim checks it, so
//!   it also holds for messages that are queued already.
//! - **Order.** An ordered endpoint has a limit of one, and only its oldest delivery is claimed. A retry
//!   then holds up that endpoint, and no other.
//! - **A dead endpoint** is disabled if it has accepted nothing during all the attempts of a delivery.
//!   One bad event therefore does not disable a working endpoint, unless that is ordered and would have
//!   to skip the event. A disabled endpoint still collects its events, and a redelivery enables it and
//!   resets its failed rows.
//!
//! # Limits
//!
//! - A server that keeps working after the timeout can see more calls than its limit.
//! - A pause does not recall calls that have been claimed already, and an endpoint that answers 429 for
//!   ever is never disabled.
//! - All endpoints share the handlers. Keep their number above the sum of the limits of the endpoints
//!   that can hang at once.
//! - One endpoint's transactions take turns on its row, which bounds its rate. Each call needs two, and
//!   each request that adds events needs one. Beyond that rate they wait while holding the pool's
//!   connections, which delays other customers. So add a burst of events in one request.

use std::time::Duration;

use acemq::{Event, Message};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use sqlx::{PgExecutor, PgTransaction};
use tokio::time::Instant;

use crate::{
    App,
    call::{self, Outcome},
};

type Tx = PgTransaction<'static>;

#[derive(Serialize, Deserialize)]
pub(crate) struct EndpointDue {
    endpoint: String,
}

impl Event for EndpointDue {
    const EXCHANGE: &str = "webhooks";
    const TYPE: &str = "endpoint.due";
}

#[derive(Serialize)]
struct EndpointDisabled {
    endpoint: String,
}

impl Event for EndpointDisabled {
    const EXCHANGE: &str = "webhooks";
    const TYPE: &str = "endpoint.disabled";
    // For a service that mails the customer. None subscribes yet.
    const ALLOW_UNROUTABLE: bool = true;
}

/// An endpoint's next delivery, and the seconds until it is due, the pause is over and a slot is
/// free. With a limit of N, a slot is free once the Nth latest lease has ended.
const NEXT: &str = "
    SELECT next.id, extract(epoch FROM
        greatest(next.due_at, e.paused_until, slot.due_at) - clock_timestamp())::float8
    FROM endpoints e
    CROSS JOIN LATERAL (
        (SELECT id, due_at FROM deliveries
         WHERE e.ordered AND endpoint = e.id AND status IN ('waiting', 'calling')
         ORDER BY id LIMIT 1)
        UNION ALL
        (SELECT id, due_at FROM deliveries
         WHERE NOT e.ordered AND endpoint = e.id AND status IN ('waiting', 'calling')
         ORDER BY due_at, id LIMIT 1)) next
    LEFT JOIN LATERAL (
        SELECT due_at FROM deliveries WHERE endpoint = e.id AND status = 'calling'
        ORDER BY due_at DESC OFFSET e.max_in_flight - 1 LIMIT 1) slot ON true
    WHERE e.id = $1 AND e.enabled";

const CLAIM: &str = "
    UPDATE deliveries d SET status = 'calling', due_at = clock_timestamp() + $2, calls = calls + 1
    FROM endpoints e WHERE d.id = $1 AND e.id = d.endpoint
    RETURNING url, body, calls";

/// Changes nothing if the lease has ended and another handler has claimed the delivery.
const RELEASE: &str = "
    UPDATE deliveries SET status = 'waiting', due_at = now() WHERE id = $1 AND calls = $2
    RETURNING failures";

const SUCCEED: &str = "
    WITH d AS (UPDATE deliveries SET status = 'delivered' WHERE id = $1 RETURNING endpoint)
    UPDATE endpoints SET succeeded_at = clock_timestamp() FROM d WHERE id = d.endpoint";

const PAUSE: &str =
    "UPDATE endpoints SET paused_until = greatest(paused_until, now() + $2) WHERE id = $1";

/// Without a delay, the failure is final.
const FAIL: &str = "
    UPDATE deliveries SET
        status = CASE WHEN $2::interval IS NULL THEN 'failed' ELSE 'waiting' END,
        due_at = coalesce(now() + $2, due_at), failures = failures + 1, error = $3,
        first_failed_at = coalesce(first_failed_at, clock_timestamp())
    WHERE id = $1";

/// An endpoint is dead if it has accepted nothing during all the attempts of a delivery.
const DISABLE_IF_DEAD: &str = "
    UPDATE endpoints e SET enabled = false FROM deliveries d
    WHERE d.id = $1 AND e.id = d.endpoint
        AND e.enabled AND d.status = 'failed' AND e.succeeded_at < d.first_failed_at";

/// Makes the endpoint's next call, if it may start now.
pub(crate) async fn call_next(app: App, message: Message<EndpointDue>) -> Result<()> {
    let endpoint = &message.payload().endpoint;
    // If nothing is due, the last commit has left a timer. The first look needs no lock, so that
    // surplus messages do not queue for one endpoint's row with the pool's connections.
    let Some((_, Duration::ZERO)) = next(&app.pool, endpoint).await? else { return Ok(()) };
    let mut tx = lock(&app, endpoint).await?;
    let Some((id, Duration::ZERO)) = next(&mut *tx, endpoint).await? else { return Ok(()) };
    // The lease outlasts the call, so a killed replica's call keeps its slot until it has timed out.
    let deadline = Instant::now() + app.settings.call_timeout;
    let claim = sqlx::query_as(CLAIM).bind(id).bind(2 * app.settings.call_timeout);
    let (url, body, calls): (String, String, i32) = claim.fetch_one(&mut *tx).await?;
    commit(&app, tx, endpoint).await?;

    let outcome = call::post(&url, id, &body, deadline).await;

    let mut tx = lock(&app, endpoint).await?;
    let release = sqlx::query_scalar::<_, i32>(RELEASE).bind(id).bind(calls);
    let Some(failures) = release.fetch_optional(&mut *tx).await? else { return Ok(()) };
    match outcome {
        Outcome::Delivered => {
            sqlx::query(SUCCEED).bind(id).execute(&mut *tx).await?;
        }
        Outcome::Throttled(pause) => {
            sqlx::query(PAUSE).bind(endpoint).bind(pause).execute(&mut *tx).await?;
        }
        Outcome::Failed(error) => {
            let delay = app.settings.delays.get(usize::try_from(failures)?);
            sqlx::query(FAIL).bind(id).bind(delay).bind(error).execute(&mut *tx).await?;
            if sqlx::query(DISABLE_IF_DEAD).bind(id).execute(&mut *tx).await?.rows_affected() == 1 {
                let disabled = EndpointDisabled { endpoint: endpoint.clone() };
                app.outbox.add(&mut tx, &app.mq.record(&disabled).await?).await?;
            }
        }
    }
    commit(&app, tx, endpoint).await
}

/// Begins a transaction that holds the endpoint's row. Fails with `RowNotFound` if there is none.
pub(crate) async fn lock(app: &App, endpoint: &str) -> Result<Tx> {
    let mut tx = app.pool.begin().await?;
    let lock = sqlx::query("SELECT id FROM endpoints WHERE id = $1 FOR UPDATE");
    lock.bind(endpoint).fetch_one(&mut *tx).await?;
    Ok(tx)
}

/// Commits, with a message or a timer for the moment when the endpoint's next call may start.
pub(crate) async fn commit(app: &App, mut tx: Tx, endpoint: &str) -> Result<()> {
    let due = EndpointDue { endpoint: endpoint.to_owned() };
    match next(&mut *tx, endpoint).await? {
        Some((_, Duration::ZERO)) => {
            app.outbox.add(&mut tx, &app.mq.record(&due).await?).await?;
        }
        Some((_, wait)) => {
            let timer = format!("endpoint/{endpoint}/due");
            app.outbox.set_timer(&mut tx, &timer, &app.mq.record(&due).after(wait).await?).await?;
        }
        None => {}
    }
    tx.commit().await?;
    app.outbox.wake();
    Ok(())
}

async fn next(db: impl PgExecutor<'_>, endpoint: &str) -> Result<Option<(i64, Duration)>> {
    let next = sqlx::query_as::<_, (i64, f64)>(NEXT).bind(endpoint);
    let next = next.fetch_optional(db).await?;
    Ok(next.map(|(id, seconds)| (id, Duration::from_secs_f64(seconds.max(0.0)))))
}
