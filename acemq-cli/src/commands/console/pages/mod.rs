//! The routes. Every page is rendered on the server, and every change is a form.
//!
//! A request passes `guard`, and its handler returns a `View`, which `layout` frames. Pages about
//! dead letters read a snapshot instead of the queue. A form that changes messages or rows only
//! creates a preview, and `actions` carries it out after a confirmation.

mod actions;
mod dead_letters;
mod freshness;
mod guard;
mod history;
mod layout;
mod message;
mod moves;
mod outbox;
mod outcome;
mod overview;
mod parameters;
mod parts;
mod prefix;
mod queues;
mod quorum;
mod record;
mod request;
mod sagas;
mod search;
mod timeline;
mod view;

use std::sync::Arc;

use axum::{
    Router,
    http::{StatusCode, header},
    middleware::from_fn_with_state,
    routing::{get, post},
};

use self::view::View;
use super::app::App;

pub(super) fn router(app: Arc<App>) -> Router {
    // A router's layers run after it has chosen a route, so the prefix needs a router of its own.
    let translate = from_fn_with_state(Arc::clone(&app), prefix::translate);
    Router::new().fallback_service(routes(app)).layer(translate)
}

fn routes(app: Arc<App>) -> Router {
    let asset = |kind: &'static str, text: &'static str| {
        get(move || async move { ([(header::CONTENT_TYPE, kind)], text) })
    };
    Router::new()
        .route("/", get(overview::show))
        .route("/dead-letters", get(queues::list))
        .route("/dead-letters/{queue}", get(dead_letters::list))
        .route("/dead-letters/{queue}/replay", post(moves::replay))
        .route("/dead-letters/{queue}/discard", post(moves::discard))
        .route("/dead-letters/{queue}/{fingerprint}", get(message::show))
        .route(
            "/dead-letters/{queue}/{fingerprint}/edit",
            get(message::edit).post(message::preview),
        )
        .route("/snapshots/filter", post(freshness::filter_all))
        .route("/snapshots/quorum", post(quorum::read))
        .route("/snapshots/search", post(freshness::search))
        .route("/snapshots/{queue}/filter", post(freshness::filter))
        .route("/snapshots/{queue}/read", post(dead_letters::read))
        .route("/snapshots/{queue}/stop", post(dead_letters::stop))
        .route("/outbox", get(outbox::list))
        .route("/outbox/record", get(record::show))
        .route("/outbox/retry", post(outbox::retry))
        .route("/sagas", get(sagas::list))
        .route("/sagas/instance", get(sagas::show))
        .route("/sagas/resume", post(sagas::resume))
        .route("/sagas/resume-all", post(sagas::resume_all))
        .route("/sagas/retry", post(sagas::retry))
        .route("/sagas/{decision}", get(sagas::explain).post(sagas::decide))
        .route("/search", get(search::show))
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
