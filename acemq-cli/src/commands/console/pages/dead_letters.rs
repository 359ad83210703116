//! The list of one dead-letter queue.

use axum::{extract::Path, http::Uri, response::Redirect};
use maud::{Html, html};

use super::{
    freshness::{change, is_current, is_pending},
    parameters::Parameters,
    parts::{act, ago, amount, empty, excerpt, failure, number, post, progress, read_button},
    queues::{causes, period_note},
    request::{Page, State, home, left_action, link, query, queue_path, source_page},
    view::{View, sentence, with_code},
};
use crate::{
    commands::console::{
        actions::{Move, Task},
        app::{App, Indexed},
        snapshot::{Letter, PAGE, SEARCHED, Selection, Snapshot, Sort, Summary},
    },
    output::size,
    search::unreadable_note,
};

pub(super) async fn list(app: State, Path(queue): Path<String>, uri: Uri) -> Page {
    home(&app, &queue)?;
    let action = left_action(&app, &uri)?;
    let ticked = action.as_ref().and_then(|action| match &action.task {
        Task::Move(Move { snapshot, selection, .. }) => Some((&**snapshot, selection)),
        _ => None,
    });
    Ok(page(&app, &queue, &query(&uri)?, ticked).await)
}

/// `ticked` is a snapshot's id and the rows to tick again.
pub(super) async fn page(
    app: &App,
    queue: &str,
    parameters: &Parameters,
    ticked: Option<(&str, &Selection)>,
) -> View {
    let is_pending = is_pending(app, queue);
    // In this order, a read that has just ended is shown with its result.
    let running = app.actions.running_on(queue);
    let Indexed { snapshot, failure: failed, .. } = app.indexed(queue);
    // Taken once, so that a new sample cannot make the counts and the notice disagree.
    let summarized = snapshot.as_ref().map(|snapshot| (snapshot, snapshot.summary()));
    let letters = match &summarized {
        Some((snapshot, summary)) => {
            // In another snapshot, a position is that of another message.
            let ticked = ticked.filter(|(id, _)| *id == snapshot.id);
            let ticked = ticked.and_then(|(_, selection)| selection.positions.as_deref());
            letters(app, queue, snapshot, summary, parameters, ticked.unwrap_or_default()).await
        }
        None => {
            let text = "The console lists a snapshot. Reading leaves the messages in the queue.";
            Ok(html! { section.card { (empty("Not read yet", text)) } })
        }
    };
    let summary = summarized.map(|(snapshot, summary)| (summary, snapshot.taken_at));
    let change = summary.as_ref().and_then(|(summary, _)| change(app, queue, summary));
    let reading = queue_path("snapshots", queue);
    let content = html! {
        div.title {
            div {
                h1 { (queue) }
                @if let Some((Summary { count, unread, .. }, taken_at)) = summary {
                    p.muted #snapshot {
                        "Snapshot of " (amount(count, "message")) ", taken " (ago(taken_at)) "."
                        @if unread > 0 { strong.stale { " " (number(unread)) " more were not read." } }
                    }
                }
            }
            @if running.is_none() {
                (read_button(app, queue, &link(&queue_path("dead-letters", queue), &parameters.filter()), change.is_some()))
            }
        }
        div {
            @if let Err(outage) = app.check_connection() { (failure(&outage)) }
            @else if let Some(failed) = failed.filter(|_| running.is_none()) { (failure(&failed)) }
            @if let Some(change) = change {
                div.notice.warning #stale { strong { "This snapshot is out of date." } " " (change) }
            }
            @if let Some(action) = &running {
                div.notice.busy {
                    @if action.is_read() {
                        strong { "Reading the queue" } (progress(action))
                        (post(app, &format!("{reading}/stop"), html! { button { "Stop" } }))
                    } @else {
                        a href={ "/actions/" (action.id) } { (action.preview.title) } (progress(action))
                    }
                }
            }
        }
        @if let Ok(letters) = &letters { (letters) }
        @else { section.card { (filter_form(app, queue, &parameters.filter(), true)) } }
    };
    // A search may read the whole snapshot.
    let millis = match (running, parameters.filter().search) {
        _ if is_pending => 500,
        (_, Some(_)) => 10_000,
        (Some(_), _) => 500,
        _ => 2_000,
    };
    View::new(queue, content).refresh(millis).refusing(letters.err())
}

async fn letters(
    app: &App,
    queue: &str,
    snapshot: &Snapshot,
    summary: &Summary,
    at: &Parameters,
    ticked: &[i64],
) -> Page<Html> {
    let filter = at.filter();
    if summary.count == 0 && summary.unread == 0 {
        let empty = empty("No dead letters in this snapshot", "Read the queue for new ones.");
        return Ok(html! { section.card { (empty) } });
    }
    let selection = filter.selection()?;
    let path = queue_path("dead-letters", queue);
    let page =
        snapshot.page(&selection, filter.sort.unwrap_or_default(), at.cursor(), PAGE).await?;
    let found = snapshot.causes(selection.period).await?;
    let is_current = is_current(app, queue, summary);
    let position = |letter: Option<&Letter>| letter.map(|letter| letter.position);
    let previous = Parameters { before: position(page.letters.first()), ..at.filter() };
    let next = Parameters { after: position(page.letters.last()), ..at.filter() };
    Ok(html! {
        section.card {
            (filter_form(app, queue, &filter, !selection.is_everything()))
            @if selection.search.is_none() { (causes(queue, &found, &filter, is_current)) }
            @else if let Some(reason) = &selection.reason { p.muted { "With the reason: " (reason) } }
            @if selection.period.is_bounded() { (period_note(&found, summary, is_current)) }
            @for note in search_notes(summary).filter(|_| selection.search.is_some()) { p.muted { (with_code(&note)) } }
        }
        section.card {
            @if page.letters.is_empty() && summary.unread > 0 {
                (empty(
                    "The snapshot is incomplete",
                    &format!("Nothing in it matches, but it lacks {}.", amount(summary.unread, "message")),
                ))
            } @else if page.letters.is_empty() {
                (empty("No matches in this snapshot", "Change the filter, or read the queue again."))
            } @else {
                @if app.may_act() { (toolbar(app, &path, &snapshot.id, at, &selection)) }
                (table(&path, &page.letters, app.may_act().then_some(ticked), at))
            }
            nav.pages aria-label="Pages" {
                @if page.has_previous { a.button rel="prev" data-key="p" href=(link(&path, &previous)) { "Previous" } }
                @if page.has_next { a.button rel="next" data-key="n" href=(link(&path, &next)) { "Next" } }
            }
        }
    })
}

/// Says that a search cannot find what is far into a large body, or in one that is not text.
pub(super) fn search_notes(summary: &Summary) -> impl Iterator<Item = String> {
    let unreadable = (summary.unreadable > 0)
        .then(|| sentence(&unreadable_note(&amount(summary.unreadable, "message"))));
    let partial = (summary.partial > 0).then(|| {
        format!(
            "Only the first {} of the body were searched in {}. `acemq dlq list --search` reads more.",
            size(SEARCHED),
            amount(summary.partial, "message")
        )
    });
    partial.into_iter().chain(unreadable)
}

fn filter_form(app: &App, queue: &str, filter: &Parameters, is_filtered: bool) -> Html {
    let path = queue_path("dead-letters", queue);
    let snapshots = queue_path("snapshots", queue);
    let unfiltered = Parameters { sort: filter.sort, ..Parameters::default() };
    html! {
        form.filter method="post" action={ (snapshots) "/filter" } role="search" {
            input type="hidden" name="csrf" value=(app.access.csrf);
            input type="search" name="search" value=[&filter.search]
                placeholder="Search ids, bodies, headers and reasons" aria-label="Search" data-key="/";
            (filter.period_fields("Failed since", "2h"))
            button { "Filter" }
            @if is_filtered { a href=(link(&path, &unfiltered)) { "Clear" } }
            @if filter.sort == Some(Sort::Oldest) { input type="hidden" name="sort" value="oldest"; }
            @if let Some(reason) = &filter.reason { input type="hidden" name="reason" value=(reason); }
        }
    }
}

fn toolbar(app: &App, path: &str, snapshot: &str, at: &Parameters, selection: &Selection) -> Html {
    let matching = Parameters { snapshot: Some(snapshot.to_owned()), ..at.place() };
    let ticked = Parameters { ticked: Some(true), ..matching.clone() };
    let target = |verb: &str, which: &Parameters| link(&format!("{path}/{verb}"), which);
    let all = if selection.is_everything() { "all" } else { "all matching" };
    html! {
        div.toolbar.bulk {
            (act(app, &target("replay", &matching), "primary", &format!("Replay {all}…")))
            (act(app, &target("discard", &matching), "danger", &format!("Discard {all}…")))
            form #ticked .buttons method="post" action=(target("replay", &ticked)) {
                input type="hidden" name="csrf" value=(app.access.csrf);
                button { "Replay selected…" }
                button.danger formaction=(target("discard", &ticked)) { "Discard selected…" }
            }
        }
    }
}

/// Without `ticked`, the rows have no boxes. The heading of the times reverses the order.
fn table(path: &str, letters: &[Letter], ticked: Option<&[i64]>, at: &Parameters) -> Html {
    let (sort, arrow, title) = match at.sort.unwrap_or_default() {
        Sort::Newest => (Some(Sort::Oldest), "↓", "Show the oldest first"),
        Sort::Oldest => (None, "↑", "Show the newest first"),
    };
    let sorted = link(path, &Parameters { sort, ..at.filter() });
    html! {
        table.letters {
            thead { tr {
                @if ticked.is_some() { th.tick { input #tick-all type="checkbox" aria-label="Select all on this page"; } }
                th { "Id and type" } th { "Reason and body" } th.number { "Attempt" }
                th { a href=(sorted) title=(title) { "Failed " (arrow) } }
            } }
            tbody { @for letter in letters { (row(path, letter, ticked, at)) } }
        }
    }
}

fn row(path: &str, letter: &Letter, ticked: Option<&[i64]>, at: &Parameters) -> Html {
    let href = at.message_href(path, &letter.fingerprint, letter.position);
    html! {
        tr data-id=(href) {
            @if let Some(ticked) = ticked {
                td.tick {
                    input type="checkbox" form="ticked" name="position" value=(letter.position)
                        checked[ticked.contains(&letter.position)] aria-label={ "Select " (letter.id) };
                }
            }
            td.key {
                a.id.line href=(href) title=(letter.id) data-row { (letter.id) }
                small.line.muted title=(letter.kind) { (letter.kind) }
            }
            td.rest {
                (letter.reason)
                @if let Some(matched) = &letter.matched { (excerpt(matched)) }
                @else { code.line.muted { (letter.preview) } }
            }
            td.number data-label="Attempt" { (letter.attempt) }
            td.muted.when {
                @if let Some(at) = letter.failed_at { (ago(at)) }
                @else if let Some(at) = letter.published_at { small { "published" } " " (ago(at)) }
            }
        }
    }
}

pub(super) async fn read(app: State, Path(queue): Path<String>, uri: Uri) -> Page<Redirect> {
    home(&app, &queue)?;
    let next = source_page(&uri, &queue_path("dead-letters", &queue))?;
    app.actions.read(&queue, false)?;
    Ok(Redirect::to(&next))
}

pub(super) async fn stop(app: State, Path(queue): Path<String>) -> Redirect {
    if let Some(action) = app.actions.running_on(&queue).filter(|action| action.is_read()) {
        action.stop.cancel();
    }
    Redirect::to(&queue_path("dead-letters", &queue))
}
