//! An action from its preview to its outcome, and the list of recent ones.

use std::{
    fs::File,
    io::{self, Read as _},
    num::NonZeroU32,
    sync::Arc,
};

use axum::{
    Extension,
    body::{Body, Bytes},
    extract::Path,
    http::{StatusCode, Uri, header},
    response::{IntoResponse as _, Redirect, Response},
};
use futures_util::stream;
use maud::{Html, html};
use serde::Deserialize;
use tokio::task::spawn_blocking;

use super::{
    history,
    outcome::{self, Row},
    parts::{block, empty, failure, field, number, page_links, post, progress},
    request::{Operator, Page, State, form, query},
    view::{View, prose},
};
use crate::{
    commands::console::{
        actions::{self, Action, Move, Order, Target, Task},
        app::App,
        snapshot::PAGE,
        stores::{Resolution, SagaChange},
    },
    failure::Failure,
    output::timestamp_in_seconds,
};

/// How many bytes of a download are in memory.
const CHUNK: u64 = 256 * 1024;

#[derive(Deserialize)]
struct Paging {
    page: Option<usize>,
}

pub(super) async fn list(app: State, uri: Uri) -> Page {
    let mut started = app.actions.started();
    started.retain(|action| !action.is_read());
    let earlier = &app.history.actions;
    let pages = (started.len() + earlier.len()).div_ceil(PAGE).max(1);
    let page = query::<Paging>(&uri)?.page.unwrap_or(1).clamp(1, pages);
    let rows = started.iter().map(|action| row(action)).chain(earlier.iter().map(history::row));
    let content = html! {
        h1 { "Activity" }
        p.muted {
            @if let Some(audit) = &app.audit {
                "Recent actions. The full record is in " code { (audit.path()) } "."
            } @else { "The console is read-only." }
        }
        section.card {
            @if started.is_empty() && earlier.is_empty() {
                (empty("No actions yet", "Replays, discards, retries and resolutions appear here."))
            } @else {
                table {
                    thead { tr {
                        th { "Action" } th.wide { "On" } th { "State" }
                        th.number { "Done" } th { "When" }
                    } }
                    tbody { @for row in rows.skip((page - 1) * PAGE).take(PAGE) { (row.render()) } }
                }
            }
            @if page == pages && app.history.is_cut {
                p.muted { "Earlier actions are only in the audit log." }
            }
            (page_links(page, page < pages, |page| format!("/actions?page={page}")))
        }
    };
    Ok(View::new("Activity", content).live())
}

fn find(app: &App, id: &str) -> Page<Arc<Action>> {
    app.actions.find(id).ok_or_else(|| {
        let advice = "a preview ends when the console restarts, so go back and preview it again; \
                      the audit log has every action that was started";
        View::problem(StatusCode::NOT_FOUND, "there is no such action", advice)
    })
}

fn row(action: &Action) -> Row<'_> {
    Row {
        id: &action.id,
        title: &action.preview.title,
        details: action.preview.details.iter().map(|(name, value)| (*name, &**value)).collect(),
        state: action.state().name(),
        done: Some(action.progress().0),
        started_at: action.started_at.get().copied(),
        user: action.user.get(),
    }
}

pub(super) async fn show(app: State, Path(id): Path<String>) -> Page {
    Ok(match history::find(&app, &id) {
        Some(past) => history::show(&app, past),
        None => page(&app, &*find(&app, &id)?, &Confirmation::default()),
    })
}

/// `entered` has the fields of a confirmation that was refused.
fn page(app: &App, action: &Action, entered: &Confirmation) -> View {
    use actions::State::{Done, Failed, Outdated, Partial, Previewed, Running, Stopped, Unknown};
    let id = &action.id;
    let state = action.state();
    let is_unknown = matches!(state, Unknown(_));
    let preview = &action.preview;
    let running = app.actions.running_beside(action).filter(|_| matches!(state, Outdated));
    let sent_draft = preview.draft_key.as_ref().filter(|_| has_had_effect(action));
    let content = html! {
        section.card.action data-sent=[sent_draft] {
            div.title { h1 { (preview.title) } span #state { (outcome::badge(state.name())) } }
            dl {
                @for (name, value) in &preview.details { (field(name, Some(value))) }
                (field("started", action.started_at.get().copied().map(timestamp_in_seconds)))
                (field("confirmed by", action.user.get()))
                (field("done", is_unknown.then(|| outcome::done(state.name(), Some(action.progress().0)))))
            }
            @if let Task::Move(Move { body: Some(body), .. }) = &action.task { (block(body)) }
            @if !preview.reasons.is_empty() {
                table #samples {
                    thead { tr { th.number { "Messages" } th.wide { "Reason" } th { "Sample" } } }
                    tbody { @for it in &preview.reasons { tr.muted[it.sample.is_none()] {
                        td.number data-label="Messages" { (number(it.count)) } td { (it.reason) }
                        td.id { @if let Some(sample) = &it.sample { (sample) } }
                    } } }
                }
            }
            @for warning in &preview.warnings {
                @if state.failure().is_none_or(|failure| failure.text() != warning) {
                    p.notice.warning { (prose(warning)) }
                }
            }
            @if state.has_started() && !is_unknown { (progress(action)) }
            @match &state {
                Previewed => (confirmation(app, action, entered)),
                Running if action.stop.is_cancelled() => p.muted { "Stopping…" },
                Running => (post(app, &format!("/actions/{id}/stop"), html! { button { "Stop" } })),
                Outdated => div.notice.warning role="alert" {
                    @if running.is_some() {
                        strong { "Something else is running on the same queue, table or instance." }
                        p { "Nothing was changed. Wait until it has finished, then preview this again." }
                    } @else {
                        strong { "This preview is out of date, so nothing was changed." }
                        p {
                            "It expired, or something else ran on the same queue, table or instance. "
                            "Preview it again."
                        }
                    }
                },
                Stopped => p { "Stopped. The rest is still in its queue or table." },
                Partial(why) | Failed(why) | Unknown(why) => {
                    (outcome::notice(state.name(), why.text(), why.advice()))
                }
                Done => {}
            }
            @if let Some(unaudited) = action.unaudited.get() { (failure(unaudited)) }
            @if !matches!(state, Previewed | Running) {
                div.buttons {
                    a.button href=(back(action)) autofocus { "Back" }
                    @if saved_file(action).is_some() {
                        a.button href={ "/actions/" (id) "/discarded.jsonl" } { "Download discarded messages" }
                    }
                }
            }
        }
    };
    let view = View::new(&*preview.title, content);
    match state {
        Running => view.refresh(500),
        Previewed => view.live(),
        Outdated if running.is_some() => view.live(),
        _ => view,
    }
}

fn has_had_effect(action: &Action) -> bool {
    action.progress().0 > 0
}

/// Until the action has had an effect, going back leads to its form, as the operator left it.
fn back(action: &Action) -> String {
    match &action.preview.form {
        Some(form) if !has_had_effect(action) => format!("{form}&draft={}", action.id),
        _ => action.preview.back.clone(),
    }
}

const REORDERS: &str = "The target is an ordered queue, or its arguments cannot be read. A replayed \
                        message is handled after later messages with the same ordering key.";

fn reorders(action: &Action) -> bool {
    matches!(action.task, Task::Move(Move { reorders: true, .. }))
}

fn confirmation(app: &App, action: &Action, entered: &Confirmation) -> Html {
    let (effect, is_final) = match &action.task {
        Task::Move(Move { target: Target::File(_), .. }) => (
            "Each message is deleted once it is saved in the file. `acemq dlq import` restores them.",
            true,
        ),
        Task::Move(Move { body: Some(_), .. }) => ("The original body cannot be recovered.", false),
        Task::Move(_) | Task::Read { .. } => (
            "Attempts are reset. Each dead letter is removed once the broker confirms its copy.",
            false,
        ),
        Task::Retry { .. } => {
            ("Attempts are reset, and a running relay publishes the records.", false)
        }
        Task::Resolve(Resolution { change: SagaChange::Cancel { .. }, .. }) => (
            "A worker undoes those of these steps that have a compensation. The instance cannot be resumed afterwards.",
            true,
        ),
        Task::Resolve(Resolution { change: SagaChange::RuleOutPivot { .. }, .. }) => {
            ("A worker undoes the earlier steps. The instance cannot be resumed afterwards.", true)
        }
        Task::Resolve(Resolution { change: SagaChange::Resume, .. }) | Task::ResumeAll { .. } => {
            // Only a command that is sent again has a warning.
            (
                "A worker tries again where the instance has stopped.",
                !action.preview.warnings.is_empty(),
            )
        }
        Task::Resolve(Resolution { change: SagaChange::Retry { .. }, .. }) => {
            ("A worker runs the compensation again.", false)
        }
        Task::Resolve(Resolution { change: SagaChange::Abandon { .. }, .. }) => {
            ("Nothing is run, and the instance cannot be resumed afterwards.", true)
        }
        Task::Resolve(_) => {
            ("Nothing is run, and the compensation cannot be retried afterwards.", true)
        }
    };
    let has_rate = matches!(action.task, Task::Move(Move { target: Target::Origin(_), .. }))
        && action.preview.count > 1;
    let fields = html! {
        p.notice.warning[is_final] { (prose(effect)) }
        @if reorders(action) {
            p.notice.warning { (REORDERS) }
            label.tick { input type="checkbox" name="reorder" checked[entered.reorder.is_some()] required; "Replay out of order" }
        }
        @if has_rate {
            label { "Messages per second" input type="number" name="rate" value=[&entered.rate] min="1" placeholder="No limit"; }
        }
        div.buttons {
            button #confirm class=(if is_final { "danger solid" } else { "primary" }) { (action.preview.title) }
            a.button href=(back(action)) { "Go back" }
        }
    };
    post(app, &format!("/actions/{}/confirm", action.id), fields)
}

/// The file of a discard that has ended and saved messages.
fn saved_file(action: &Action) -> Option<&std::path::Path> {
    let Task::Move(Move { target: Target::File(path), .. }) = &action.task else { return None };
    let has_ended = !matches!(action.state(), actions::State::Running);
    (has_ended && action.progress().0 > 0).then_some(path)
}

pub(super) async fn download(app: State, Path(id): Path<String>) -> Page<Response> {
    let path = match history::find(&app, &id) {
        Some(past) => history::saved_file(&app, past),
        None => saved_file(&*find(&app, &id)?).map(ToOwned::to_owned),
    };
    let missing = |text: &str| View::problem(StatusCode::NOT_FOUND, text, "see the action's page");
    let path = path.ok_or_else(|| missing("this action has no saved messages"))?;
    let (length, file) = File::open(&path)
        .and_then(|file| Ok((file.metadata()?.len(), file)))
        .map_err(|error| missing(&format!("cannot read {}: {error}", path.display())))?;
    let chunks = stream::try_unfold(file, async |file| {
        let read = spawn_blocking(move || {
            let mut chunk = Vec::new();
            let length = (&file).take(CHUNK).read_to_end(&mut chunk)?;
            io::Result::Ok((length > 0).then_some((chunk, file)))
        });
        read.await?
    });
    let name = path.file_name().unwrap_or_default().display();
    let headers = [
        (header::CONTENT_TYPE, "application/jsonl".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
        // Lets the browser detect a download that the connection timeout has cut short.
        (header::CONTENT_LENGTH, length.to_string()),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

#[derive(Default, Deserialize)]
struct Confirmation {
    rate: Option<String>,
    reorder: Option<String>,
}

pub(super) async fn confirm(
    app: State,
    Path(id): Path<String>,
    Extension(Operator { peer, user }): Extension<Operator>,
    fields: Bytes,
) -> Page<Redirect> {
    let entered: Confirmation = form(&fields)?;
    let rate = entered.rate.as_deref().filter(|rate| !rate.is_empty());
    if history::find(&app, &id).is_none() {
        let action = find(&app, &id)?;
        let per_second = rate.map(str::parse::<NonZeroU32>).transpose();
        let per_second = per_second.map_err(|_| {
            let help = format!("enter a whole number from 1 to {}", number(u32::MAX.into()));
            let refusal = Failure::usage("invalid rate").help(help);
            page(&app, &action, &entered).refusing(View::from(refusal))
        })?;
        if reorders(&action) && entered.reorder.is_none() {
            let refusal = Failure::usage("the replay can change the order of a key's messages")
                .help("tick \"Replay out of order\" to replay anyway");
            return Err(page(&app, &action, &entered).refusing(View::from(refusal)));
        }
        app.actions.confirm(Order { action, peer: Some(peer), user, per_second });
    }
    Ok(Redirect::to(&format!("/actions/{id}")))
}

pub(super) async fn stop(app: State, Path(id): Path<String>) -> Page<Redirect> {
    find(&app, &id)?.stop.cancel();
    Ok(Redirect::to(&format!("/actions/{id}")))
}
