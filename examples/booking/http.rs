//! The routes. Each one that writes changes its own rows and the saga in one transaction, and is safe
//! to repeat.

use std::sync::Arc;

use acemq::saga::{CancelOutcome, NotifyOutcome};
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{post, put},
};
use serde::Deserialize;
use serde_json::{Value, json};
use sqlx::{SqlitePool, SqliteTransaction, query, query_scalar};

use crate::saga::{Booking, Stay};

pub(crate) struct Service {
    pub(crate) pool: SqlitePool,
    pub(crate) current: Booking,
    pub(crate) older: Vec<Booking>,
}

type Shared = State<Arc<Service>>;
type Result<T = StatusCode> = std::result::Result<T, StatusCode>;

pub(crate) fn routes(service: Service) -> Router {
    Router::new()
        .route("/bookings/{id}", put(book).get(progress))
        .route("/bookings/{id}/approval", post(approve))
        .route("/bookings/{id}/cancellation", post(cancel))
        .route("/webhooks/hotel", post(answer))
        .with_state(Arc::new(service))
}

async fn book(service: Shared, Path(id): Path<String>, Json(stay): Json<Stay>) -> Result {
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let insert = query("INSERT INTO bookings (id, saga) VALUES ($1, $2) ON CONFLICT DO NOTHING");
    let inserted = insert.bind(&id).bind(service.current.name()).execute(&mut *tx).await;
    if inserted.map_err(failed)?.rows_affected() == 1 {
        let _ = service.current.begin(&mut tx, &id, &stay).await.map_err(failed)?;
    }
    tx.commit().await.map_err(failed)?;
    Ok(StatusCode::OK)
}

async fn progress(service: Shared, Path(id): Path<String>) -> Result<Json<Value>> {
    let found = service.saga_of(&id).await?.instances().find(&id).await.map_err(failed)?;
    let booking = found.ok_or(StatusCode::NOT_FOUND)?;
    let until = booking.waits_until.map(humantime::format_rfc3339_seconds);
    Ok(Json(json!({
        "status": booking.status.to_string(),
        "step": booking.current_step().map(|step| &step.name),
        "until": until.map(|until| until.to_string()),
        "failure": booking.failure().map(|failure| failure.reason()),
    })))
}

async fn approve(service: Shared, Path(id): Path<String>) -> Result {
    let saga = service.saga_of(&id).await?;
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let update = query("UPDATE bookings SET is_approved = TRUE WHERE id = $1");
    update.bind(&id).execute(&mut *tx).await.map_err(failed)?;
    notify(saga, tx, &id, "approved").await
}

#[derive(Deserialize)]
struct Answer {
    booking: String,
    room: u32,
    is_confirmed: bool,
}

async fn answer(service: Shared, Json(answer): Json<Answer>) -> Result {
    let saga = service.saga_of(&answer.booking).await?;
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let insert = query("INSERT INTO answers VALUES ($1, $2, $3) ON CONFLICT DO NOTHING");
    let insert = insert.bind(&answer.booking).bind(answer.room).bind(answer.is_confirmed);
    insert.execute(&mut *tx).await.map_err(failed)?;
    notify(saga, tx, &answer.booking, "confirmed").await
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
    let saga = service.saga_of(&id).await?;
    let mut tx = service.pool.begin().await.map_err(failed)?;
    let outcome = saga.cancel(&mut tx, &id, "the guest asked").await.map_err(failed)?;
    tx.commit().await.map_err(failed)?;
    match outcome {
        CancelOutcome::Accepted | CancelOutcome::AlreadyFailed(_) => Ok(StatusCode::OK),
        CancelOutcome::AlreadyCompleted => Err(StatusCode::CONFLICT),
        CancelOutcome::NotFound => Err(StatusCode::NOT_FOUND),
    }
}

impl Service {
    /// The saga that a booking began with. During a deploy, only a newer replica may have it.
    async fn saga_of(&self, id: &str) -> Result<&Booking> {
        let select = query_scalar("SELECT saga FROM bookings WHERE id = $1").bind(id);
        let name: Option<String> = select.fetch_optional(&self.pool).await.map_err(failed)?;
        let name = name.ok_or(StatusCode::NOT_FOUND)?;
        let mut sagas = self.older.iter().chain([&self.current]);
        sagas.find(|saga| saga.name() == name).ok_or(StatusCode::SERVICE_UNAVAILABLE)
    }
}

fn failed(error: impl std::fmt::Display) -> StatusCode {
    eprintln!("a request failed: {error}");
    StatusCode::INTERNAL_SERVER_ERROR
}
