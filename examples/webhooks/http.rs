//! The HTTP routes. They have no authentication.

use axum::{
    Json, Router,
    extract::{Path, State},
    http::{StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use serde_json::Value;

use crate::{
    App,
    endpoints::{self, Endpoint, Status},
};

pub(crate) fn routes(app: App) -> Router {
    Router::new()
        .route("/endpoints/{id}", get(status).put(register))
        .route("/endpoints/{id}/events", post(accept))
        .route("/endpoints/{id}/redeliver", post(redeliver))
        .with_state(app)
}

async fn register(
    State(app): State<App>,
    Path(id): Path<String>,
    Json(endpoint): Json<Endpoint>,
) -> Result<Response, Failure> {
    if !endpoint.url.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("http")) {
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, "expected an http:// URL\n").into_response());
    }
    endpoints::register(&app, &id, &endpoint).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn accept(
    State(app): State<App>,
    Path(id): Path<String>,
    Json(events): Json<Vec<Value>>,
) -> Result<StatusCode, Failure> {
    endpoints::accept(&app, &id, &events).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn redeliver(State(app): State<App>, Path(id): Path<String>) -> Result<StatusCode, Failure> {
    endpoints::redeliver(&app, &id).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn status(State(app): State<App>, Path(id): Path<String>) -> Result<Json<Status>, Failure> {
    Ok(Json(endpoints::status(&app, &id).await?))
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
            Some(sqlx::Error::RowNotFound) => StatusCode::NOT_FOUND.into_response(),
            Some(sqlx::Error::Database(error)) if error.is_check_violation() => {
                let rules = "an id has 1 to 64 letters, digits, - or _; \
                             max_in_flight is 1 to 16, and 1 if the endpoint is ordered\n";
                (StatusCode::UNPROCESSABLE_ENTITY, rules).into_response()
            }
            _ => {
                eprintln!("a request failed: {:#}", self.0);
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}
