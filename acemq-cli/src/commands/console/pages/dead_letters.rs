//! The dead-letter queues, the list of one, and previews of replaying or discarding from it.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use axum::{
    extract::Path,
    http::Uri,
    response::{IntoResponse as _, Redirect, Response},
};
use maud::{Markup, html};
use serde::{Deserialize, Serialize};

use super::{
    Page, State, View, conflict, link,
    parts::{act, ago, amount, chart, empty, failure, number, post, progress},
    propose, query, queue_path,
};
use crate::{
    commands::{
        console::{
            actions::{Move, Preview, Target, Task},
            app::{App, Indexed},
            readings::Series,
            shared::random_id,
            snapshot::{Cursor, Letter, Selection, Snapshot, Summary},
        },
        dlq::{DEAD_LETTERS, home_of},
    },
    failure::Failure,
};

pub(super) const NAME_THE_QUEUES: &str =
    "Without the management API, name them: acemq console QUEUE…";

/// The query string of the dead-letter pages.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Parameters {
    pub(super) search: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) position: Option<i64>,
    pub(super) after: Option<i64>,
    pub(super) before: Option<i64>,
    /// The snapshot that the operator was looking at.
    pub(super) snapshot: Option<String>,
}

impl Parameters {
    fn selection(&self) -> Selection {
        Selection {
            search: self.search.clone().unwrap_or_default(),
            reason: self.reason.clone().unwrap_or_default(),
            position: self.position,
        }
    }

    fn filter(&self) -> Self {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        Self { search: given(&self.search), reason: given(&self.reason), ..Self::default() }
    }
}

#[derive(Deserialize)]
struct Wanted {
    queue: Option<String>,
}

pub(super) async fn queues(app: State, uri: Uri) -> Page<Response> {
    if let Some(name) = query::<Wanted>(&uri)?.queue {
        let suffix = if home_of(&name).is_some() { "" } else { DEAD_LETTERS };
        let path = queue_path("dead-letters", &format!("{name}{suffix}"));
        return Ok(Redirect::to(&path).into_response());
    }
    let content = html! {
        div.title {
            h1 { "Dead letters" }
            form.search method="get" {
                input type="search" name="queue" placeholder="Queue name"
                    aria-label="Queue name" data-key="/" required;
                button { "Open" }
            }
        }
        section.card { (summaries(&app, usize::MAX)) }
    };
    Ok(View::new("Dead letters", content).live().into_response())
}

/// Each queue that holds dead letters, with its most frequent reasons.
pub(super) fn summaries(app: &App, reasons: usize) -> Markup {
    let readings = app.readings.lock();
    let watched: BTreeMap<&String, &Series> =
        readings.depths().filter(|(name, _)| home_of(name).is_some()).collect();
    // The messages that an action holds are not counted as ready.
    let held: Vec<_> = watched
        .iter()
        .filter(|(name, it)| it.latest() > 0 || app.actions.running_on(name).is_some())
        .collect();
    html! {
        @match &readings.queues {
            None => p.muted { "Connecting…" },
            Some(Err(error)) => (failure(error)),
            Some(Ok(_)) if watched.is_empty() => (empty("No dead-letter queues found", NAME_THE_QUEUES)),
            Some(Ok(_)) if held.is_empty() => {
                (empty("No dead letters", &format!("Watching {}.", amount(watched.len() as u64, "queue"))))
            }
            Some(Ok(_)) => {}
        }
        @for (name, series) in held {
            div.queue {
                div.gauge {
                    a.name href=(queue_path("dead-letters", name)) data-row { (name) }
                    (chart(series)) b { (number(series.latest())) }
                }
                @if let Some(snapshot) = app.indexed(name).snapshot {
                    @let summary = snapshot.summary();
                    (causes(name, &summary, reasons, ""))
                    @if summary.count != series.latest() {
                        p.muted { "From a snapshot of " (number(summary.count)) ", taken " (ago(snapshot.taken_at)) "." }
                    }
                } @else { p.muted { "Not read yet." } }
            }
        }
    }
}

fn causes(queue: &str, summary: &Summary, limit: usize, current: &str) -> Markup {
    let shown = &summary.causes[..summary.causes.len().min(limit)];
    let others = summary.count - shown.iter().map(|(_, count)| count).sum::<u64>();
    html! {
        ul.causes {
            @for (cause, count) in shown {
                li {
                    a href=(link(&queue_path("dead-letters", queue), &[("reason", cause)]))
                        aria-current=[(cause == current).then_some("true")] { (cause) }
                    meter value=(count) max=(summary.count) aria-hidden="true" {}
                    span { (number(*count)) }
                }
            }
            @if others > 0 { li.muted { i { "other reasons" } span { (number(others)) } } }
        }
    }
}

/// The queue to which `queue` is replayed. Fails for a work queue, which must never be read.
pub(super) fn home(queue: &str) -> Page<&str> {
    home_of(queue).ok_or_else(|| {
        Failure::usage(format!("\"{queue}\" is not a .dlq or .parked queue"))
            .help("use `acemq dlq list --exact` for other names")
            .into()
    })
}

pub(super) async fn list(app: State, Path(queue): Path<String>, uri: Uri) -> Page {
    home(&queue)?;
    let parameters: Parameters = query(&uri)?;
    // In this order, a read that has just ended is shown with its result.
    let running = app.actions.running_on(&queue);
    let Indexed { snapshot, failure: failed } = app.indexed(&queue);
    let letters = match &snapshot {
        Some(snapshot) => letters(&app, &queue, snapshot, &parameters).await?,
        None => {
            let text = "The console lists a snapshot. Reading leaves the messages in the queue.";
            html! { section.card { (empty("Not read yet", text)) } }
        }
    };
    let depth =
        app.readings.lock().depths().find(|(name, _)| **name == queue).map(|(_, it)| it.latest());
    let reading = queue_path("snapshots", &queue);
    let content = html! {
        div.title {
            div {
                h1 { (queue) }
                @if let Some(snapshot) = &snapshot {
                    @let Summary { count, unread, .. } = snapshot.summary();
                    p.muted #snapshot {
                        "Snapshot of " (amount(count, "message")) ", taken " (ago(snapshot.taken_at)) "."
                        @if unread > 0 { strong { " " (number(unread)) " more were not read." } }
                        @if let Some(depth) = depth.filter(|it| *it != count + unread && running.is_none()) {
                            " The queue now holds " (number(depth)) "."
                        }
                    }
                }
            }
            @if running.is_none() {
                (post(&app, &format!("{reading}/read"), html! { button { "Read queue" } }))
            }
        }
        div {
            @if let Err(outage) = app.check_connection() { (failure(&outage)) }
            @else if let Some(failed) = failed.filter(|_| running.is_none()) { (failure(&failed)) }
            @if let Some(action) = &running {
                div.notice.busy {
                    @if action.is_read() {
                        strong { "Reading the queue" } (progress(action))
                        (post(&app, &format!("{reading}/stop"), html! { button { "Stop" } }))
                    } @else {
                        a href={ "/actions/" (action.id) } { (action.preview.title) } (progress(action))
                    }
                }
            }
        }
        (letters)
    };
    // A search may read the whole index.
    let millis = match (running, parameters.filter().search) {
        (_, Some(_)) => 10_000,
        (Some(_), _) => 500,
        _ => 2_000,
    };
    Ok(View::new(queue, content).refresh(millis))
}

async fn letters(app: &App, queue: &str, snapshot: &Snapshot, at: &Parameters) -> Page<Markup> {
    let (selection, summary) = (at.filter().selection(), snapshot.summary());
    if summary.count == 0 && summary.unread == 0 {
        return Ok(
            html! { section.card { (empty("No dead letters in this snapshot", "Read the queue for new ones.")) } },
        );
    }
    let cursor = at.before.map_or_else(|| Cursor::After(at.after.unwrap_or(0)), Cursor::Before);
    let (letters, has_more) = snapshot.page(&selection, cursor).await?;
    let (has_previous, has_next) = match cursor {
        Cursor::After(position) => (position > 0, has_more),
        Cursor::Before(_) => (has_more, true),
    };
    let path = queue_path("dead-letters", queue);
    let matching = Parameters { snapshot: Some(snapshot.id.clone()), ..at.filter() };
    let which = if selection.is_everything() { "all" } else { "all matching" };
    let bulk = |verb: &str, class| {
        let target = link(&format!("{path}/{}", verb.to_lowercase()), &matching);
        act(app, &target, class, &format!("{verb} {which}…"))
    };
    let position = |letter: Option<&Letter>| letter.map(|letter| letter.position);
    let previous = Parameters { before: position(letters.first()), ..at.filter() };
    let next = Parameters { after: position(letters.last()), ..at.filter() };
    Ok(html! {
        section.card { h2 { "Reasons" } (causes(queue, &summary, usize::MAX, &selection.reason)) }
        section.card {
            div.toolbar {
                form.search method="get" action=(path) role="search" {
                    input type="search" name="search" value=(selection.search)
                        placeholder="Search ids, reasons, headers and bodies" aria-label="Search" data-key="/";
                    @if !selection.reason.is_empty() {
                        input type="hidden" name="reason" value=(selection.reason);
                    }
                    button { "Search" }
                    @if !selection.is_everything() { a href=(path) { "Clear" } }
                }
                @if !letters.is_empty() {
                    (bulk("Replay", "primary"))
                    (bulk("Discard", "danger"))
                }
            }
            @if letters.is_empty() && summary.unread > 0 {
                (empty(
                    "The snapshot is incomplete",
                    &format!("Nothing in it matches, but it lacks {}.", amount(summary.unread, "message")),
                ))
            } @else if letters.is_empty() {
                (empty("No matches", "Change the search, or read the queue again."))
            } @else {
                table {
                    thead { tr {
                        th { "Message" } th { "Type" } th.wide { "Reason" }
                        th.number { "Attempt" } th { "Published" }
                    } }
                    tbody { @for letter in &letters { (row(&path, letter)) } }
                }
            }
            nav.pages aria-label="Pages" {
                @if has_previous { a.button rel="prev" data-key="p" href=(link(&path, &previous)) { "Previous" } }
                @if has_next { a.button rel="next" data-key="n" href=(link(&path, &next)) { "Next" } }
            }
        }
    })
}

fn row(path: &str, letter: &Letter) -> Markup {
    let href = format!("{path}/{}?position={}", letter.fingerprint, letter.position);
    let published = letter
        .millis
        .and_then(|it| UNIX_EPOCH.checked_add(Duration::from_millis(it.unsigned_abs())));
    html! {
        tr {
            td { a.id href=(href) data-row { (letter.id) } }
            td data-label="Type" { (letter.kind) }
            td { (letter.reason) }
            td.number data-label="Attempt" { (letter.attempt) }
            td.muted { @if let Some(at) = published { (ago(at)) } }
        }
    }
}

pub(super) async fn read(app: State, Path(queue): Path<String>) -> Page<Redirect> {
    home(&queue)?;
    app.actions.read(&queue, false)?;
    Ok(Redirect::to(&queue_path("dead-letters", &queue)))
}

pub(super) async fn stop(app: State, Path(queue): Path<String>) -> Redirect {
    if let Some(action) = app.actions.running_on(&queue).filter(|action| action.is_read()) {
        action.stop.cancel();
    }
    Redirect::to(&queue_path("dead-letters", &queue))
}

pub(super) async fn replay(app: State, Path(queue): Path<String>, uri: Uri) -> Page<Redirect> {
    preview(&app, &queue, Target::Origin(home(&queue)?.to_owned()), &query(&uri)?, None).await
}

pub(super) async fn discard(app: State, Path(queue): Path<String>, uri: Uri) -> Page<Redirect> {
    let folder = app.discard_dir.as_ref().ok_or_else(|| {
        Failure::usage("there is no directory in which to save discarded messages")
            .help("restart the console with --discard-dir")
    })?;
    let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(':', "");
    let file = folder.join(format!("discarded-{time}-{:.8}.jsonl", random_id()?));
    preview(&app, &queue, Target::File(file), &query(&uri)?, None).await
}

/// Previews replaying or discarding the selected messages.
pub(super) async fn preview(
    app: &App,
    queue: &str,
    target: Target,
    parameters: &Parameters,
    body: Option<String>,
) -> Page<Redirect> {
    let snapshot = parameters.snapshot.as_ref().and_then(|id| app.snapshot(queue, id));
    let snapshot =
        snapshot.ok_or_else(|| conflict("the queue was read again since this page loaded"))?;
    let selection = parameters.selection();
    let count = snapshot.count(&selection).await?;
    if count == 0 {
        return Err(conflict("these messages were already replayed or discarded"));
    }
    let mut details = vec![("queue", queue.to_owned())];
    details.push(match &target {
        Target::File(path) => ("saved in", path.display().to_string()),
        Target::Origin(_) => match &snapshot.targets(&selection).await?[..] {
            [(queue, _)] => ("target", queue.clone()),
            several => {
                let each = several.iter().map(|(queue, count)| format!("{queue} ({count})"));
                ("target", Vec::from_iter(each).join(", "))
            }
        },
    });
    let samples = snapshot.samples(&selection).await?;
    if let [letter] = &samples[..] {
        details.push(("message", letter.id.clone()));
    }
    let filter = parameters.filter();
    details.extend(filter.reason.clone().map(|reason| ("reason", reason)));
    details.extend(filter.search.clone().map(|search| ("search", search)));
    details
        .push(("snapshot taken", humantime::format_rfc3339_seconds(snapshot.taken_at).to_string()));
    let title = match (&target, &body) {
        (Target::File(_), _) => format!("Discard {}", amount(count, "message")),
        (_, None) => format!("Replay {}", amount(count, "message")),
        _ => "Replay 1 edited message".to_owned(),
    };
    let back = link(&queue_path("dead-letters", queue), &filter);
    let (queue, snapshot) = (queue.to_owned(), snapshot.id.clone());
    let task = Task::Move(Move { queue, target, snapshot, selection, body });
    propose(app, task, Preview { title, details, count, samples, back })
}
