//! The routes. Each one that writes changes its own rows and the saga in one transaction, and is safe
//! to repeat.

use std::sync::Arc;

use acemq::{
    ErrorKind,
    saga::{CancelOutcome, NotifyOutcome},
};
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{post, put},
};
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::{SqlitePool, SqliteTransaction, query, query_scalar};

use crate::{
    refunds::Refunds,
    saga::{Booking, Stay},
};

pub(crate) struct Service {
    pub(crate) pool: SqlitePool,
    pub(crate) saga: Booking,
    pub(crate) refunds: Refunds,
}

type Shared = State<Arc<Service>>;
type Result<T = StatusCode> = std::result::Result<T, StatusCode>;

pub(crate) fn routes(service: Service) -> Router {
    Router::new()
        .route("/bookings/{id}", put(book).get(progress))
        .route("/bookings/{id}/approval", post(approve))
        .route("/bookings/{id}/cancellation", post(cancel))
        .route("/webhooks/bank", post(pay))
        .route("/webhooks/hotel", post(answer))
        .with_state(Arc::new(service))
}

async fn book(service: Shared, Path(id): Path<String>, Json(stay): Json<Stay>) -> Result {
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let insert = query("INSERT INTO bookings (id) VALUES ($1) ON CONFLICT DO NOTHING");
    insert.bind(&id).execute(&mut *tx).await.map_err(failed)?;
    let _ = service.saga.begin(&mut tx, &id, &stay).await.map_err(failed)?;
    tx.commit().await.map_err(failed)?;
    Ok(StatusCode::OK)
}

async fn progress(service: Shared, Path(id): Path<String>) -> Result<Json<Value>> {
    let found = service.saga.instances().find(&id).await.map_err(failed)?;
    let booking = found.ok_or(StatusCode::NOT_FOUND)?;
    let select = query_scalar("SELECT status FROM bookings WHERE id = $1").bind(&id);
    let status: String = select.fetch_one(&service.pool).await.map_err(failed)?;
    let until = booking.waits_until.and_then(|at| jiff::Timestamp::try_from(at).ok());
    Ok(Json(json!({
        "status": status,
        "step": booking.current_step().map(|step| &step.name),
        "until": until.map(|until| format!("{until:.0}")),
        "failure": booking.failure().map(|failure| failure.reason()),
    })))
}

#[derive(Deserialize)]
struct Payment {
    /// The bank's id, which is the same if it repeats the webhook.
    id: String,
    booking: String,
    cents: u32,
}

async fn pay(service: Shared, Json(payment): Json<Payment>) -> Result {
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let insert = query(
        "INSERT INTO payments (id, booking, cents) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
    );
    let insert = insert.bind(&payment.id).bind(&payment.booking).bind(payment.cents);
    if insert.execute(&mut *tx).await.map_err(failed)?.rows_affected() == 0 {
        return Ok(StatusCode::OK);
    }
    match service.saga.notify(&mut tx, &payment.booking, "paid").await.map_err(failed)? {
        NotifyOutcome::InTime => {}
        // After `AlreadyPassed`, the booking has kept another payment.
        NotifyOutcome::TooLate | NotifyOutcome::AlreadyPassed => {
            service.refunds.refund(&mut tx, &payment.id).await.map_err(failed)?;
        }
        // This rolls back, and the bank sends the webhook again.
        NotifyOutcome::NotFound => return Err(StatusCode::NOT_FOUND),
    }
    tx.commit().await.map_err(failed)?;
    Ok(StatusCode::OK)
}

async fn approve(service: Shared, Path(id): Path<String>) -> Result {
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let update = query("UPDATE bookings SET is_approved = TRUE WHERE id = $1");
    update.bind(&id).execute(&mut *tx).await.map_err(failed)?;
    notify(&service.saga, tx, &id, "approved").await
}

#[derive(Deserialize)]
struct Answer {
    booking: String,
    room: u32,
    is_confirmed: bool,
}

async fn answer(service: Shared, Json(answer): Json<Answer>) -> Result {
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let insert = query("INSERT INTO answers VALUES ($1, $2, $3) ON CONFLICT DO NOTHING");
    let insert = insert.bind(&answer.booking).bind(answer.room).bind(answer.is_confirmed);
    insert.execute(&mut *tx).await.map_err(failed)?;
    notify(&service.saga, tx, &answer.booking, "confirmed").await
}

/// Commits an event, unless it is too late. The caller then learns that the booking is gone.
async fn notify(saga: &Booking, mut tx: SqliteTransaction<'_>, id: &str, step: &str) -> Result {
    match saga.notify(&mut tx, id, step).await.map_err(failed)? {
        NotifyOutcome::InTime | NotifyOutcome::AlreadyPassed => {
            tx.commit().await.map_err(failed)?
        }
        NotifyOutcome::TooLate => return Err(StatusCode::GONE),
        NotifyOutcome::NotFound => return Err(StatusCode::NOT_FOUND),
    }
    Ok(StatusCode::OK)
}

async fn cancel(service: Shared, Path(id): Path<String>) -> Result {
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let outcome = match service.saga.cancel(&mut tx, &id, "the guest asked").await {
        // The ticket office has not answered yet, so the guest should try again.
        Err(error) if error.kind() == ErrorKind::InDoubt => {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        outcome => outcome.map_err(failed)?,
    };
    tx.commit().await.map_err(failed)?;
    match outcome {
        CancelOutcome::Accepted | CancelOutcome::AlreadyFailed(_) => Ok(StatusCode::OK),
        CancelOutcome::AlreadyCompleted => Err(StatusCode::CONFLICT),
        CancelOutcome::NotFound => Err(StatusCode::NOT_FOUND),
    }
}

fn failed(error: impl std::fmt::Display) -> StatusCode {
    eprintln!("a request failed: {error}");
    StatusCode::INTERNAL_SERVER_ERROR
}
