//! The routes and their handlers.

use std::{iter::once, sync::Arc};

use axum::{
    Json, Router,
    extract::State,
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    middleware::map_response,
    response::{IntoResponse, Response},
    routing::get,
};
use tokio::{sync::Semaphore, task::spawn_blocking};

use super::{
    ActuatorBuilder,
    health::Checker,
    info::{Application, Info},
};
use crate::{connection::Client, health::HealthStatus};

const METRICS: &str = "/acemq-metrics";
const HEALTH: &str = "/acemq-health";
const READINESS: &str = "/acemq-health/readiness";
const LIVENESS: &str = "/acemq-health/liveness";
const INFO: &str = "/acemq-info";

const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Renders the Prometheus text.
pub(super) type Render = Arc<dyn Fn() -> String + Send + Sync>;

struct Endpoints {
    client: Client,
    application: Option<Application>,
    checker: Checker,
    render: Option<Render>,
    /// One permit, so that concurrent scrapes use only one thread.
    rendering: Arc<Semaphore>,
}

pub(super) fn router<S: Clone + Send + Sync + 'static>(builder: ActuatorBuilder) -> Router<S> {
    let ActuatorBuilder { client, others, application, render, ready_without_broker } = builder;
    let checker = Checker::new(once(client.clone()).chain(others).collect());
    let rendering = Arc::new(Semaphore::new(1));
    let readiness =
        if ready_without_broker { get(readiness_without_broker) } else { get(readiness) };
    Router::new()
        .route(METRICS, get(metrics))
        .route(HEALTH, get(health))
        .route(READINESS, readiness)
        .route(LIVENESS, get(liveness))
        .route(INFO, get(info))
        .route_layer(map_response(uncached))
        .with_state(Arc::new(Endpoints { client, application, checker, render, rendering }))
}

pub(super) async fn not_found() -> impl IntoResponse {
    let paths = [METRICS, HEALTH, READINESS, LIVENESS, INFO].join(", ");
    (StatusCode::NOT_FOUND, format!("not found; available paths: {paths}\n"))
}

async fn uncached(response: Response) -> impl IntoResponse {
    ([(CACHE_CONTROL, "no-store")], response)
}

async fn metrics(State(endpoints): State<Arc<Endpoints>>) -> Response {
    let Some(render) = endpoints.render.clone() else {
        let text = "this actuator has no recorder; add one with .metrics(Prometheus::install()?)\n";
        return (StatusCode::NOT_FOUND, text).into_response();
    };
    // The recorder may have been installed after the last component started.
    endpoints.checker.clients().iter().for_each(Client::sample_health);
    let permit = Arc::clone(&endpoints.rendering).acquire_owned().await;
    // Rendering thousands of series would stall message handlers on this worker thread.
    let rendered = spawn_blocking(move || {
        let _permit = permit;
        render()
    });
    match rendered.await {
        Ok(text) => ([(CONTENT_TYPE, PROMETHEUS_TEXT)], text).into_response(),
        Err(error) => {
            tracing::error!(%error, "rendering the metrics failed");
            let text = "rendering the metrics failed; see the application log\n";
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }
    }
}

async fn health(State(endpoints): State<Arc<Endpoints>>) -> Response {
    let report = endpoints.checker.check().await;
    (code(report.status), Json(&*report)).into_response()
}

async fn readiness(State(endpoints): State<Arc<Endpoints>>) -> Response {
    probe(&endpoints, Client::is_ready)
}

async fn readiness_without_broker(State(endpoints): State<Arc<Endpoints>>) -> Response {
    probe_response(endpoints.checker.is_ready_without_broker().await)
}

async fn liveness(State(endpoints): State<Arc<Endpoints>>) -> Response {
    probe(&endpoints, Client::is_live)
}

async fn info(State(endpoints): State<Arc<Endpoints>>) -> Response {
    Json(Info::of(&endpoints.client, endpoints.application.as_ref())).into_response()
}

fn probe(endpoints: &Endpoints, passes: fn(&Client) -> bool) -> Response {
    // Do not short-circuit: the readiness call makes a lazy client connect.
    let failing = endpoints.checker.clients().iter().filter(|client| !passes(client)).count();
    probe_response(failing == 0)
}

fn probe_response(passes: bool) -> Response {
    let status = if passes { HealthStatus::Up } else { HealthStatus::Down };
    (code(status), Json(serde_json::json!({ "status": status.as_str() }))).into_response()
}

fn code(status: HealthStatus) -> StatusCode {
    match status {
        HealthStatus::Up | HealthStatus::Degraded => StatusCode::OK,
        HealthStatus::Down => StatusCode::SERVICE_UNAVAILABLE,
    }
}
