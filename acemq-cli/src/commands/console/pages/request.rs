//! What the handlers share: their state, URLs, and the parsing of requests.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    http::{StatusCode, Uri},
    response::Redirect,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::view::View;
use crate::{
    commands::{
        console::{
            actions::{Action, Preview, Task},
            app::{App, is_watched},
        },
        dlq::home_of,
    },
    exit::Exit,
    failure::Failure,
};

pub(super) type State = axum::extract::State<Arc<App>>;
/// The error is the page that explains it.
pub(super) type Page<T = View> = Result<T, View>;

/// A query parameter of a form whose target is also a page, to which signing in can lead.
pub(super) const HAS_PAGE: &str = "has-page";

/// Who has signed in. Only a response with this extension shows the navigation and the broker.
#[derive(Clone)]
pub(super) struct Operator {
    pub(super) peer: SocketAddr,
    /// The name from a trusted proxy.
    pub(super) user: Option<String>,
}

/// A path with a query string. Fields that are `None` are left out.
pub(super) fn link(path: &str, query: &impl Serialize) -> String {
    match serde_urlencoded::to_string(query) {
        Ok(query) if !query.is_empty() => format!("{path}?{query}"),
        _ => path.to_owned(),
    }
}

/// `/section/queue`.
pub(super) fn queue_path(section: &str, queue: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');
    format!("/{section}/{}", utf8_percent_encode(queue, ENCODED))
}

pub(super) fn query<T: DeserializeOwned>(uri: &Uri) -> Page<T> {
    form(uri.query().unwrap_or_default().as_bytes())
}

pub(super) fn form<T: DeserializeOwned>(encoded: &[u8]) -> Page<T> {
    serde_urlencoded::from_bytes(encoded).map_err(|error| {
        Failure::usage(format!("invalid request: {error}"))
            .help("check the link or the form")
            .into()
    })
}

/// Registers an action and leads to its confirmation page.
pub(super) fn propose(app: &App, task: Task, preview: Preview) -> Page<Redirect> {
    Ok(Redirect::to(&format!("/actions/{}", app.actions.preview(task, preview)?.id)))
}

/// The action from which the operator has gone back to this page.
pub(super) fn left_action(app: &App, uri: &Uri) -> Page<Option<Arc<Action>>> {
    #[derive(Deserialize)]
    struct Draft {
        draft: Option<String>,
    }
    Ok(query::<Draft>(uri)?.draft.and_then(|id| app.actions.find(&id)))
}

/// The text that was typed for that action.
pub(super) fn draft(app: &App, uri: &Uri) -> Page<Option<String>> {
    Ok(left_action(app, uri)?.and_then(|action| action.task.typed().map(str::to_owned)))
}

/// The page that a button names in its `from` parameter. Anything outside the section, such as
/// another site, becomes the section's first page.
pub(super) fn source_page(uri: &Uri, section: &str) -> Page<String> {
    #[derive(Deserialize)]
    struct Source {
        from: Option<String>,
    }
    let page = query::<Source>(uri)?.from.filter(|page| page.starts_with(section));
    Ok(page.unwrap_or_else(|| section.to_owned()))
}

/// The page of a request that the current state no longer allows.
pub(super) fn conflict(text: &str) -> View {
    View::problem(StatusCode::CONFLICT, text, "nothing was changed; check the current state")
}

/// The queue to which `queue` is replayed. Every page of a queue starts with this, because it fails
/// for a work queue, which must never be read, and for one that the command line leaves out.
pub(super) fn home<'a>(app: &App, queue: &'a str) -> Page<&'a str> {
    let home = home_of(queue).ok_or_else(|| {
        Failure::usage(format!("\"{queue}\" is not a .dlq or .parked queue"))
            .help("use `acemq dlq list --exact` for other names")
    })?;
    if !is_watched(&app.queues, queue) {
        let text = format!("the console does not watch \"{queue}\"");
        let failure = Failure::new(Exit::NotFound, text);
        return Err(failure.help(format!("restart it with {home} among its queues")).into());
    }
    Ok(home)
}
