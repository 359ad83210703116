//! Whether a snapshot still describes its queue, and reading it again if not.

use axum::{body::Bytes, extract::Path, response::Redirect};

use super::{
    parameters::Parameters,
    parts::number,
    request::{Page, State, form, home, link, queue_path},
};
use crate::commands::console::{
    app::{App, Request},
    snapshot::Summary,
};

fn depth(app: &App, queue: &str) -> Option<u64> {
    Some(app.readings.lock().depths().find(|(name, _)| *name == queue)?.1.latest())
}

/// How the queue differs from its snapshot, if the samples of its depth show it.
pub(super) fn change(app: &App, queue: &str, summary: &Summary) -> Option<String> {
    let depth = summary.known_depth();
    if summary.is_current() || app.actions.running_on(queue).is_some() {
        None
    } else if depth == summary.count + summary.unread {
        Some("The queue has changed since it was read.".to_owned())
    } else {
        Some(format!("The queue now holds {}.", number(depth)))
    }
}

/// Whether the snapshot describes the queue, as far as is known. Otherwise its counts would mislead.
pub(super) fn is_current(app: &App, queue: &str, summary: &Summary) -> bool {
    let is_sampled = matches!(app.readings.lock().queues, Some(Ok(_)));
    let is_changing = app.actions.running_on(queue).is_some_and(|action| !action.is_read());
    is_sampled && !is_changing && summary.is_current()
}

/// Whether a new snapshot may be on its way. Ask before taking the snapshot, so that a read which
/// ends in between is not missed.
pub(super) fn is_pending(app: &App, queue: &str) -> bool {
    let request = app.snapshots.lock().get(queue).map(|indexed| indexed.request);
    let is_due = match request {
        Some(request) => request.is_some(),
        // The monitor reads a queue when it first holds messages.
        None => depth(app, queue) > Some(0),
    };
    is_due || app.actions.running_on(queue).is_some_and(|action| action.is_read())
}

pub(super) async fn search(app: State, body: Bytes) -> Page<Redirect> {
    read_stale(&app, None, "/search", &body)
}

pub(super) async fn filter_all(app: State, body: Bytes) -> Page<Redirect> {
    read_stale(&app, None, "/dead-letters", &body)
}

pub(super) async fn filter(app: State, Path(queue): Path<String>, body: Bytes) -> Page<Redirect> {
    home(&app, &queue)?;
    read_stale(&app, Some(&queue), &queue_path("dead-letters", &queue), &body)
}

/// Handles a submitted filter or search: has the monitor take a sample and read the stale queues.
///
/// It is a POST, so that live updates and links do not read too. Each read clears other operators'
/// ticks and blocks the CLI.
fn read_stale(app: &App, only: Option<&str>, path: &str, body: &[u8]) -> Page<Redirect> {
    let parameters: Parameters = form(body)?;
    let watched = Vec::from_iter(app.readings.lock().depths().map(|(name, _)| name.clone()));
    for queue in watched.into_iter().filter(|queue| only.is_none_or(|only| only == queue)) {
        app.snapshots.lock().entry(queue).and_modify(|indexed| {
            if !indexed.is_quorum {
                indexed.request = Some(Request::Implied);
            }
        });
    }
    app.readings.lock().asked += 1;
    app.changed.send_replace(());
    Ok(Redirect::to(&link(path, &parameters.filter())))
}
