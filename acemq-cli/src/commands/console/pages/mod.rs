//! The routes. Every page is rendered on the server, and every change is a form.

mod actions;
mod dead_letters;
mod guard;
mod layout;
mod message;
mod outbox;
mod overview;
mod parts;
mod sagas;

use std::sync::Arc;

use axum::{
    Router,
    http::{StatusCode, Uri, header},
    middleware::from_fn_with_state,
    response::Redirect,
    routing::{get, post},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Serialize, de::DeserializeOwned};

use self::layout::View;
use super::{
    actions::{Preview, Task},
    app::App,
};
use crate::failure::Failure;

type State = axum::extract::State<Arc<App>>;
/// The error is the page that explains it.
type Page<T = View> = Result<T, View>;

pub(super) fn router(app: Arc<App>) -> Router {
    let asset = |kind: &'static str, text: &'static str| {
        get(move || async move { ([(header::CONTENT_TYPE, kind)], text) })
    };
    Router::new()
        .route("/", get(overview::show))
        .route("/dead-letters", get(dead_letters::queues))
        .route("/dead-letters/{queue}", get(dead_letters::list))
        .route("/dead-letters/{queue}/replay", post(dead_letters::replay))
        .route("/dead-letters/{queue}/discard", post(dead_letters::discard))
        .route("/dead-letters/{queue}/{fingerprint}", get(message::show))
        .route(
            "/dead-letters/{queue}/{fingerprint}/edit",
            get(message::edit).post(message::preview),
        )
        .route("/snapshots/{queue}/read", post(dead_letters::read))
        .route("/snapshots/{queue}/stop", post(dead_letters::stop))
        .route("/outbox", get(outbox::list))
        .route("/outbox/retry", post(outbox::retry))
        .route("/sagas", get(sagas::list))
        .route("/sagas/instance", get(sagas::show))
        .route("/sagas/resolve", post(sagas::resolve))
        .route("/actions", get(actions::list))
        .route("/actions/{id}", get(actions::show))
        .route("/actions/{id}/confirm", post(actions::confirm))
        .route("/actions/{id}/discarded.jsonl", get(actions::download))
        .route("/actions/{id}/stop", post(actions::stop))
        .route(
            "/assets/console.css",
            asset("text/css; charset=utf-8", include_str!("../assets/console.css")),
        )
        .route(
            "/assets/console.js",
            asset("text/javascript; charset=utf-8", include_str!("../assets/console.js")),
        )
        .route("/assets/icon.svg", asset("image/svg+xml", include_str!("../assets/icon.svg")))
        .fallback(not_found)
        .method_not_allowed_fallback(not_found)
        .layer(from_fn_with_state(Arc::clone(&app), guard::guard))
        .layer(from_fn_with_state(Arc::clone(&app), layout::render))
        .with_state(app)
}

async fn not_found() -> View {
    View::problem(StatusCode::NOT_FOUND, "there is no such page", "start from the overview")
}

/// A path with a query string. Fields that are `None` are left out.
fn link(path: &str, query: &impl Serialize) -> String {
    match serde_urlencoded::to_string(query) {
        Ok(query) if !query.is_empty() => format!("{path}?{query}"),
        _ => path.to_owned(),
    }
}

/// `/section/queue`.
fn queue_path(section: &str, queue: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    format!("/{section}/{}", utf8_percent_encode(queue, ENCODED))
}

fn query<T: DeserializeOwned>(uri: &Uri) -> Page<T> {
    form(uri.query().unwrap_or_default().as_bytes())
}

fn form<T: DeserializeOwned>(encoded: &[u8]) -> Page<T> {
    serde_urlencoded::from_bytes(encoded).map_err(|error| {
        Failure::usage(format!("invalid request: {error}"))
            .help("check the link or the form")
            .into()
    })
}

/// Registers an action and leads to its confirmation page.
fn propose(app: &App, task: Task, preview: Preview) -> Page<Redirect> {
    Ok(Redirect::to(&format!("/actions/{}", app.actions.preview(task, preview)?.id)))
}

/// The page of a request that the current state no longer allows.
fn conflict(text: &str) -> View {
    View::problem(StatusCode::CONFLICT, text, "nothing was changed; go back and reload the page")
}
