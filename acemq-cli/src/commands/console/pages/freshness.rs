//! Whether a snapshot still describes its queue, and reading it again if not.

use axum::response::{IntoResponse as _, Redirect, Response};

use super::{parameters::Parameters, parts::number, request::link};
use crate::commands::console::{app::App, snapshot::Summary};

fn depth(app: &App, queue: &str) -> Option<u64> {
    Some(app.readings.lock().depths().find(|(name, _)| *name == queue)?.1.latest())
}

/// How the queue differs from its snapshot, if the samples of its depth show it.
pub(super) fn change(app: &App, queue: &str, summary: &Summary) -> Option<String> {
    let depth = depth(app, queue)?;
    if app.actions.running_on(queue).is_some() {
        None
    } else if depth == summary.count + summary.unread {
        summary.has_changed().then(|| "The queue has changed since it was read.".to_owned())
    } else {
        Some(format!("The queue now holds {}.", number(depth)))
    }
}

/// Whether the latest sample confirms the snapshot. Otherwise its counts would mislead.
pub(super) fn is_current(app: &App, queue: &str, summary: &Summary) -> bool {
    depth(app, queue).is_some_and(|depth| summary.matches(depth))
}

/// Whether a new snapshot may be on its way.
pub(super) fn is_pending(app: &App, queue: &str) -> bool {
    app.indexed(queue).is_requested || app.actions.running_on(queue).is_some_and(|it| it.is_read())
}

/// Handles a submitted filter or search: has the monitor take a sample and read the stale queues.
///
/// The redirect keeps live updates and links from reading too. Each read clears other operators'
/// ticks and blocks the CLI.
pub(super) fn read_stale(
    app: &App,
    only: Option<&str>,
    path: &str,
    parameters: &Parameters,
) -> Option<Response> {
    parameters.read.filter(|read| *read)?;
    let watched = Vec::from_iter(app.readings.lock().depths().map(|(name, _)| name.clone()));
    for queue in watched.into_iter().filter(|queue| only.is_none_or(|only| only == queue)) {
        app.snapshots.lock().entry(queue).and_modify(|indexed| {
            indexed.is_requested = indexed.snapshot.as_ref().is_none_or(|it| !it.is_quorum);
        });
    }
    app.changed.send_replace(());
    Some(Redirect::to(&link(path, &parameters.filter())).into_response())
}
