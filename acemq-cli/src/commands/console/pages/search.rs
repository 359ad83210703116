//! The search page: a trace, with the snapshots as its dead letters.

use std::collections::BTreeSet;

use axum::http::Uri;
use maud::{Html, html};
use serde::Deserialize;

use super::{
    dead_letters::search_notes,
    freshness::{change, is_current, is_pending},
    parameters::Parameters,
    parts::{amount, empty},
    queues::{why_none, with_dead_letters},
    quorum::{Origin, offer},
    request::{Page, State, link, query, queue_path},
    timeline,
    view::{View, prose, sentence, with_code},
};
use crate::{
    commands::{
        console::{
            app::{App, Indexed, is_watched},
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

struct Answer {
    story: Story,
    /// Whether a sample or a read that is under way can change it.
    is_provisional: bool,
}

pub(super) async fn show(app: State, uri: Uri) -> Page {
    let parameters = query::<Parameters>(&uri)?.filter();
    let filter = Parameters { reason: None, sort: None, ..parameters };
    let text = filter.search.as_deref().unwrap_or_default().trim();
    let Breadth { loose } = query(&uri)?;
    let answer = search(&app, &filter, loose).await;
    let content = html! {
        h1 { "Search" }
        (form(&app, &filter))
        @if home_of(text).is_some() && is_watched(&app.queues, text) {
            p { "Open the queue " a href=(queue_path("dead-letters", text)) { (text) } "." }
        }
        @match &answer {
            Ok(Some(answer)) => (results(&app, &answer.story, &filter)),
            Ok(None) => {
                (offer(&app, Origin::Search, &filter))
                section.card { (empty(
                    "Find out where a message is",
                    "Enter an id, a correlation id, or any text from a body, header or error.",
                )) }
            }
            Err(_) => {}
        }
    };
    let view = View::new("Search", content);
    Ok(match answer {
        Ok(Some(Answer { is_provisional: true, .. })) => view.refresh(1_000),
        Ok(_) => view,
        Err(failure) => view.refusing(View::from(failure)),
    })
}

/// `None` if nothing was entered.
async fn search(app: &App, filter: &Parameters, is_loose: bool) -> Result<Option<Answer>> {
    let Selection { search: Some(term), period, .. } = filter.selection()? else { return Ok(None) };
    let question = Question::new(term, period.since, period.before, DEFAULT_LIMIT, is_loose)?;
    trace(app, &question).await.map(Some)
}

fn form(app: &App, filter: &Parameters) -> Html {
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

fn results(app: &App, story: &Story, filter: &Parameters) -> Html {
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
            p.muted { "Found by id. Enter a period to search published records for it as text too." }
        }
        @if !story.fixes.is_empty() {
            section.card #fixes {
                h2 { "Next steps" }
                @for fix in &story.fixes { div { p { (prose(&fix.advice)) } pre { code { (fix.command) } } } }
            }
        }
        details open[story.entries.is_empty()] {
            summary { "What was searched" }
            ul.muted #searched { @for line in &story.searched { li { (line) } } }
        }
    }
}

fn gaps(app: &App, gaps: &[Gap], filter: &Parameters) -> Html {
    let text = filter.search.as_deref().unwrap_or_default();
    let mut queues = gaps.iter().flat_map(|gap| &gap.queue);
    html! {
        div.notice.warning #gaps {
            strong { "The search is incomplete." }
            ul { @for gap in gaps { li {
                @if let Some(queue) = &gap.queue {
                    @if home_of(queue).is_some() && is_watched(&app.queues, queue) {
                        a href=(link(&queue_path("dead-letters", queue), &[("search", text)])) { (queue) }
                    } @else { (queue) }
                    ": " (prose(&gap.text))
                } @else {
                    // It may start with the name of a table, which must keep its case.
                    (with_code(&gap.text))
                }
            } } }
            @if queues.any(|queue| app.indexed(queue).is_quorum) { (offer(app, Origin::Search, filter)) }
        }
    }
}

async fn trace(app: &App, question: &Question) -> Result<Answer> {
    let registry = app.registry()?;
    let management = app.management.lock().clone();
    let mq = app.check_connection().ok().map(|()| app.mq.clone());
    let broker = Broker::new(mq, management, &app.queues).await;
    let mut tracer = Tracer::start(question, &app.sources, &registry, broker).await;
    let mut letters = tracer.letters();
    // The gaps that will close by themselves, by their queue.
    let mut closing = Vec::new();
    if note_unknown_queues(app, &mut letters) {
        closing.push(None);
    }
    let mut queues = BTreeSet::from_iter(with_dead_letters(app).into_iter().map(|(name, _)| name));
    queues.extend(app.snapshots.lock().keys().cloned());
    for queue in queues {
        let is_pending = is_pending(app, &queue);
        let is_whole = search_snapshot(app, &queue, is_pending, &mut letters).await?;
        closing.extend(is_pending.then(|| Some(queue.clone())));
        if is_whole { &mut letters.read } else { &mut letters.unread }.insert(queue);
    }
    // The demo's retries wait for a millisecond, and it has no management API to list them.
    if !app.is_demo {
        search_delay_queues(app, &mut tracer, &mut letters, &mut closing).await;
    }
    let story = tracer.finish(letters).await;
    let is_provisional = story.gaps.iter().any(|gap| closing.contains(&gap.queue));
    Ok(Answer { story, is_provisional })
}

/// A page that is still `closing` gaps reloads every second, so the read waits for its last load.
async fn search_delay_queues(
    app: &App,
    tracer: &mut Tracer<'_>,
    letters: &mut Letters,
    closing: &mut Vec<Option<String>>,
) {
    let _turn = app.delay_queue_reader.lock().await;
    let will_reload = !closing.is_empty();
    for queue in tracer.delay_queues(letters).await {
        if !app.may_act() && tracer.broker.is_quorum(&queue) {
            let why = "A read-only console does not read quorum queues.";
            tracer.skip_delay_queue(&queue, why, letters);
        } else if will_reload {
            tracer.skip_delay_queue(&queue, "Not read yet.", letters);
            closing.push(Some(queue));
        } else {
            tracer.read_delay_queue(&app.mq, &queue, letters).await;
        }
    }
}

/// Says why there may be dead letters in other queues. Returns whether a sample is about to tell.
fn note_unknown_queues(app: &App, letters: &mut Letters) -> bool {
    let is_listed = app.queues.is_empty() && app.management.lock().is_ok();
    let readings = app.readings.lock();
    let gap = match &readings.queues {
        None => "Dead letters: the console is still connecting.".to_owned(),
        Some(Err(outage)) => format!("Dead letters: {}", sentence(outage.text())),
        Some(Ok(_)) if readings.is_awaited() => "Dead letters: looking for new ones…".to_owned(),
        Some(Ok(queues)) if is_listed || queues.keys().any(|name| home_of(name).is_some()) => {
            return false;
        }
        Some(Ok(_)) => format!("No dead-letter queues were found. {}", why_none(app)),
    };
    letters.gap(None, gap);
    readings.queues.is_none() || readings.is_awaited()
}

/// Offers the snapshot's matches. Returns whether they are all that the queue has.
async fn search_snapshot(
    app: &App,
    queue: &str,
    is_pending: bool,
    letters: &mut Letters,
) -> Result<bool> {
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
        _ if is_pending => Some("Reading the queue…".to_owned()),
        _ if is_current(app, queue, &summary) => None,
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
