//! The search page: a trace, with the snapshots as its dead letters.

use std::collections::BTreeSet;

use axum::http::Uri;
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    dead_letters::search_notes,
    freshness::{change, is_current, is_pending},
    parameters::Parameters,
    parts::{amount, empty, sentence},
    queues::{NAME_THE_QUEUES, with_dead_letters},
    quorum::{Origin, offer},
    request::{Page, State, link, query, queue_path},
    timeline,
    view::View,
};
use crate::{
    commands::{
        console::{
            app::{App, Indexed},
            snapshot::{Cursor, Selection, Snapshot, Sort},
        },
        dlq::home_of,
        trace::{
            Broker, DEFAULT_LIMIT, Letters, Question, Tracer,
            rows::timelines,
            story::{Gap, Story},
        },
    },
    failure::Result,
    output::escape::one_line,
};

/// How many dead letters of a snapshot are ranked for one term.
const CANDIDATES: usize = 500;

#[derive(Deserialize)]
struct Breadth {
    #[serde(default)]
    loose: bool,
}

pub(super) async fn show(app: State, uri: Uri) -> Page {
    let parameters = query::<Parameters>(&uri)?.filter();
    let filter = Parameters { reason: None, sort: None, ..parameters };
    let text = filter.search.as_deref().unwrap_or_default().trim();
    let mut story = None;
    if let Selection { search: Some(term), period, .. } = filter.selection()? {
        let Breadth { loose } = query(&uri)?;
        let question = Question::new(term, period.since, period.before, DEFAULT_LIMIT, loose)?;
        story = Some(trace(&app, &question).await?);
    }
    let content = html! {
        h1 { "Search" }
        (form(&app, &filter))
        @if home_of(text).is_some() {
            p { "Open the queue " a href=(queue_path("dead-letters", text)) { (text) } "." }
        }
        @if let Some(story) = &story { (results(&app, story, &filter)) } @else {
            (offer(&app, Origin::Search, &filter))
            section.card { (empty(
                "Find out where a message is",
                "Enter an id, a correlation id, or any text from a body, header or error.",
            )) }
        }
    };
    let view = View::new("Search", content);
    let mut unread = story.iter().flat_map(|story| &story.gaps).flat_map(|gap| &gap.queue);
    Ok(if unread.any(|queue| is_pending(&app, queue)) { view.live() } else { view })
}

fn form(app: &App, filter: &Parameters) -> Markup {
    html! {
        form.filter method="post" action="/snapshots/search" role="search" {
            input type="search" name="search" value=[&filter.search] placeholder="Id, correlation id or text"
                aria-label="Search messages and sagas" data-key="/" required;
            (filter.period_fields("Published since", "24h"))
            input type="hidden" name="csrf" value=(app.access.csrf);
            button { "Search" }
        }
    }
}

fn results(app: &App, story: &Story, filter: &Parameters) -> Markup {
    let page = link("/search", filter);
    html! {
        div.notice.(timeline::class(story.tone)) #answer { strong { (one_line(&story.headline)) } }
        @if !story.gaps.is_empty() { (gaps(app, &story.gaps, filter)) }
        @for item in timelines(&story.entries) { (timeline::timeline(app, &item)) }
        @if story.looser > 0 {
            p.muted {
                (amount(story.looser, "looser result")) " not shown. "
                a href={ (page) "&loose=true" } { "Search loosely" }
            }
        }
        @if story.is_by_id {
            p.muted { "Found by id. Enter a period to search for it as text too." }
        }
        @if !story.fixes.is_empty() {
            section.card #fixes {
                h2 { "Next steps" }
                @for fix in &story.fixes { div { p { (sentence(&fix.advice)) } pre { code { (fix.command) } } } }
            }
        }
        details open[story.entries.is_empty()] {
            summary { "What was searched" }
            ul.muted #searched { @for line in &story.searched { li { (line) } } }
        }
    }
}

fn gaps(app: &App, gaps: &[Gap], filter: &Parameters) -> Markup {
    let text = filter.search.as_deref().unwrap_or_default();
    let mut queues = gaps.iter().flat_map(|gap| &gap.queue);
    html! {
        div.notice.warning #gaps {
            strong { "The search is incomplete." }
            ul { @for gap in gaps { li {
                @if let Some(queue) = &gap.queue {
                    a href=(link(&queue_path("dead-letters", queue), &[("search", text)])) { (queue) } ": "
                }
                (sentence(&gap.text))
            } } }
            @if queues.any(|queue| app.indexed(queue).is_quorum) { (offer(app, Origin::Search, filter)) }
        }
    }
}

async fn trace(app: &App, question: &Question) -> Result<Story> {
    let registry = app.registry()?;
    let management = app.management.lock().clone();
    let mq = app.check_connection().ok().map(|()| app.mq.clone());
    let broker = Broker::new(mq, management, &app.queues).await;
    let tracer = Tracer::start(question, &app.sources, &registry, broker).await;
    let mut letters = tracer.letters();
    match &app.readings.lock().queues {
        Some(Ok(queues)) if queues.keys().any(|name| home_of(name).is_some()) => {}
        Some(Ok(_)) => {
            letters.gap(None, format!("No dead-letter queues were found. {NAME_THE_QUEUES}"))
        }
        Some(Err(outage)) => {
            letters.gap(None, format!("Dead letters: {}", sentence(outage.text())))
        }
        None => letters.gap(None, "Dead letters: the console is still connecting."),
    }
    let mut queues = BTreeSet::from_iter(with_dead_letters(app).into_iter().map(|(name, _)| name));
    queues.extend(app.snapshots.lock().keys().cloned());
    for queue in queues {
        let is_whole = search_snapshot(app, &queue, &mut letters).await?;
        if is_whole { &mut letters.read } else { &mut letters.unread }.insert(queue);
    }
    Ok(tracer.finish(letters).await)
}

/// Offers the snapshot's matches. Returns whether they are all that the queue has.
async fn search_snapshot(app: &App, queue: &str, letters: &mut Letters) -> Result<bool> {
    let Indexed { snapshot, failure, .. } = app.indexed(queue);
    let Some(snapshot) = snapshot else {
        let text = failure.as_ref().map_or("Not read yet.", |failure| failure.text());
        // The gap names the queue already.
        letters.gap(Some(queue), text.trim_start_matches(&format!("\"{queue}\" was ")));
        return Ok(false);
    };
    let summary = snapshot.summary();
    let unread = format!("Its snapshot lacks {}.", amount(summary.unread, "message"));
    let stale = match change(app, queue, &summary) {
        _ if is_current(app, queue, &summary) => None,
        _ if is_pending(app, queue) => Some("Reading the queue…".to_owned()),
        Some(change) => Some(format!("Its snapshot is out of date. {change}")),
        None => Some("Its snapshot may be out of date.".to_owned()),
    };
    let has_more = offer_matches(&snapshot, letters).await?;
    let more = has_more.then(|| format!("Only its newest {CANDIDATES} matches were compared."));
    let lacks =
        Vec::from_iter([(summary.unread > 0).then_some(unread), stale, more].into_iter().flatten());
    let is_whole = lacks.is_empty();
    lacks.into_iter().chain(search_notes(&summary)).for_each(|text| letters.gap(Some(queue), text));
    Ok(is_whole)
}

/// Returns whether the snapshot has more matches than were offered.
async fn offer_matches(snapshot: &Snapshot, letters: &mut Letters) -> Result<bool> {
    let mut has_more = false;
    for term in letters.terms() {
        let selection = Selection { search: Some(term), ..Selection::default() };
        let page = snapshot.page(&selection, Sort::Newest, Cursor::Start, CANDIDATES).await?;
        has_more |= page.has_next;
        for letter in page.letters {
            if let Some(stored) = snapshot.find(&letter.fingerprint, Some(letter.position)).await? {
                letters.offer(&stored.message, &stored.fields());
            }
        }
    }
    Ok(has_more)
}
