//! The HTTP routes. They have no authentication.

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::{get, put},
};
use serde_json::json;

use crate::{
    App,
    imports::{self, Progress},
};

pub(crate) fn routes(app: App) -> Router {
    Router::new()
        .route("/tenants/{tenant}/documents/{document}", put(upload))
        .route("/imports/{id}", get(progress).delete(cancel))
        .with_state(app)
}

async fn upload(
    State(app): State<App>,
    Path((tenant, document)): Path<(String, String)>,
    text: String,
) -> Result<Response, Failure> {
    // PostgreSQL's text type cannot hold it.
    if [&tenant, &document, &text].iter().any(|text| text.contains('\0')) {
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, "remove the NUL bytes\n").into_response());
    }
    let import = imports::upload(&app, &tenant, &document, &text).await?;
    Ok((StatusCode::ACCEPTED, Json(json!({ "import": import }))).into_response())
}

async fn progress(State(app): State<App>, Path(id): Path<i64>) -> Result<Json<Progress>, Failure> {
    Ok(Json(imports::progress(&app, id).await?))
}

async fn cancel(State(app): State<App>, Path(id): Path<i64>) -> Result<Json<Progress>, Failure> {
    imports::cancel(&app, id).await?;
    Ok(Json(imports::progress(&app, id).await?))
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
        if let Some(sqlx::Error::RowNotFound) = self.0.downcast_ref() {
            return StatusCode::NOT_FOUND.into_response();
        }
        eprintln!("a request failed: {:#}", self.0);
        StatusCode::INTERNAL_SERVER_ERROR.into_response()
    }
}
