//! The HTTP routes.

use acemq::{Client, health::HealthStatus};
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, post},
};

use super::shop::{self, Shop};
use crate::events::OrderPlaced;

/// Bounds the id, which is part of a timer's name.
const MAX_ID_BYTES: usize = 57;

pub(super) fn orders(shop: Shop) -> Router {
    Router::new()
        .route("/orders", post(place))
        .route("/orders/{id}", get(history))
        .route("/orders/{id}/payment", post(pay))
        .with_state(shop)
}

/// Probes without the actuator. `/health` shows host names and errors, so do not expose it in
/// production.
pub(super) fn probes(mq: Client) -> Router {
    Router::new()
        .route("/ready", get(ready))
        .route("/live", get(async |State(mq): State<Client>| code(mq.is_live())))
        .route("/health", get(health))
        .with_state(mq)
}

async fn place(
    State(shop): State<Shop>,
    Json(order): Json<OrderPlaced>,
) -> Result<Response, Failure> {
    if order.id.len() > MAX_ID_BYTES || order.id.contains(char::is_control) {
        let text =
            format!("the id must be at most {MAX_ID_BYTES} bytes, without control characters\n");
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, text).into_response());
    }
    shop::place(&shop, &order).await?;
    Ok(StatusCode::CREATED.into_response())
}

async fn pay(State(shop): State<Shop>, Path(id): Path<String>) -> Result<Response, Failure> {
    Ok(match shop::pay(&shop, &id).await? {
        true => StatusCode::NO_CONTENT.into_response(),
        false => (StatusCode::CONFLICT, "no payment is due for this id\n").into_response(),
    })
}

async fn history(State(shop): State<Shop>, Path(id): Path<String>) -> Result<Response, Failure> {
    Ok(shop::history(&shop, &id).await?.map(Json).ok_or(StatusCode::NOT_FOUND).into_response())
}

async fn ready(State(mq): State<Client>) -> StatusCode {
    code(mq.is_ready_without_broker().await)
}

/// A line for each component.
async fn health(State(mq): State<Client>) -> (StatusCode, String) {
    let health = mq.health().await;
    let lines: Vec<_> =
        health.components.iter().map(|component| format!("{component}\n")).collect();
    (code(health.status != HealthStatus::Down), lines.concat())
}

fn code(passes: bool) -> StatusCode {
    if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// An error as an HTTP response.
struct Failure(anyhow::Error);

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self(error)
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
