//! The search page: a trace, with the snapshots as its dead letters.

use axum::http::Uri;
use maud::{Markup, html};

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
        trace::{Broker, DEFAULT_LIMIT, Letters, Question, Tracer, story::Story},
    },
    failure::Result,
};

/// What the snapshots lack.
#[derive(Default)]
struct Gaps {
    lines: Vec<Markup>,
    /// Whether a queue is being read, so that the page must update itself.
    is_pending: bool,
}

pub(super) async fn show(app: State, uri: Uri) -> Page {
    let parameters = query::<Parameters>(&uri)?.filter();
    let filter = Parameters { reason: None, sort: None, ..parameters };
    let (selection, text) = (filter.selection()?, filter.search.as_deref().unwrap_or_default());
    let (mut gaps, mut story) = (Gaps::default(), None);
    if let Selection { search: Some(term), period, .. } = selection {
        let question = Question::new(term, period.since, period.before, DEFAULT_LIMIT)?;
        story = Some(trace(&app, &question, text, &mut gaps).await?);
    }
    let content = html! {
        h1 { "Search" }
        (form(&app, &filter))
        @if home_of(text.trim()).is_some() {
            p { "Open the queue " a href=(queue_path("dead-letters", text.trim())) { (text.trim()) } "." }
        }
        @if !gaps.lines.is_empty() {
            div.notice.warning #gaps {
                strong { "The search is incomplete." }
                ul { @for gap in &gaps.lines { li { (gap) } } }
            }
        }
        (offer(&app, Origin::Search, &filter))
        @if let Some(story) = &story { (results(&app, story, gaps.lines.is_empty())) } @else {
            section.card { (empty(
                "Find out where a message is",
                "Enter an id, a correlation id, or any text from a body, header or error.",
            )) }
        }
    };
    let view = View::new("Search", content);
    Ok(if gaps.is_pending { view.live() } else { view })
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

fn results(app: &App, story: &Story, is_complete: bool) -> Markup {
    html! {
        @for entry in &story.entries { (timeline::entry(app, entry)) }
        @if story.entries.is_empty() {
            section.card { (match is_complete {
                true => empty("No matches", "An earlier period or another service's database may have some."),
                false => empty("No matches so far", "The parts that were not searched may have some."),
            }) }
        }
        @if !story.fixes.is_empty() {
            section.card #fixes {
                h2 { "Next steps" }
                @for fix in &story.fixes { div { p { (sentence(&fix.advice)) } pre { code { (fix.command) } } } }
            }
        }
        section.card {
            h2 { "Searched" }
            ul.muted #searched { @for line in &story.searched { li { (line) } } }
        }
    }
}

async fn trace(app: &App, question: &Question, text: &str, gaps: &mut Gaps) -> Result<Story> {
    let (registry, management) = (app.registry()?, app.management.lock().clone());
    let mq = app.check_connection().ok().map(|()| app.mq.clone());
    let broker = Broker::new(mq, management, &app.queues).await;
    let tracer = Tracer::start(question, &app.sources, &registry, broker).await;
    let mut letters = tracer.letters();
    gaps.search_snapshots(app, text, &mut letters).await?;
    let story = tracer.finish(letters).await;
    gaps.lines.extend(story.gaps.iter().map(|gap| html! { (gap) }));
    Ok(story)
}

impl Gaps {
    async fn search_snapshots(&mut self, app: &App, text: &str, letters: &mut Letters) -> Result {
        match &app.readings.lock().queues {
            Some(Ok(queues)) if queues.keys().any(|name| home_of(name).is_some()) => {}
            Some(Ok(_)) => {
                self.lines.push(html! { "No dead-letter queues were found. " (NAME_THE_QUEUES) })
            }
            Some(Err(outage)) => {
                self.lines.push(html! { "Dead letters: " (sentence(outage.text())) })
            }
            None => self.lines.push(html! { "Dead letters: the console is still connecting." }),
        }
        let mut queues = Vec::from_iter(with_dead_letters(app).into_iter().map(|(name, _)| name));
        let others =
            Vec::from_iter(app.snapshots.lock().keys().filter(|it| !queues.contains(it)).cloned());
        queues.extend(others);
        for queue in queues {
            let is_pending = is_pending(app, &queue);
            self.is_pending |= is_pending;
            let href = link(&queue_path("dead-letters", &queue), &[("search", text)]);
            let mut gap = |text: String| {
                self.lines.push(html! { a href=(href) { (queue) } ": " (text) });
            };
            let Indexed { snapshot, failure, .. } = app.indexed(&queue);
            let Some(snapshot) = snapshot else {
                gap(failure.map_or_else(|| "Not read yet.".to_owned(), |it| sentence(it.text())));
                letters.unread.insert(queue);
                continue;
            };
            let summary = snapshot.summary();
            let unread = format!("Its snapshot lacks {}.", amount(summary.unread, "message"));
            let stale = match change(app, &queue, &summary) {
                _ if is_current(app, &queue, &summary) => None,
                _ if is_pending => Some("Reading the queue…".to_owned()),
                Some(change) => Some(format!("Its snapshot is out of date. {change}")),
                None => Some("Its snapshot may be out of date.".to_owned()),
            };
            let is_whole = summary.unread == 0 && stale.is_none();
            let notes = [(summary.unread > 0).then_some(unread), stale];
            notes.into_iter().flatten().chain(search_notes(&summary)).for_each(&mut gap);
            if offer_matches(&snapshot, letters).await? {
                gap("It has more matches than are shown here.".to_owned());
            }
            if is_whole { &mut letters.read } else { &mut letters.unread }.insert(queue);
        }
        Ok(())
    }
}

/// Returns whether the snapshot has more matches than were offered.
async fn offer_matches(snapshot: &Snapshot, letters: &mut Letters) -> Result<bool> {
    let mut has_more = false;
    for term in letters.terms() {
        let selection = Selection { search: Some(term), ..Selection::default() };
        let page = snapshot.page(&selection, Sort::Newest, Cursor::Start, DEFAULT_LIMIT).await?;
        has_more |= page.has_next;
        for letter in page.letters {
            if let Some(stored) = snapshot.find(&letter.fingerprint, Some(letter.position)).await? {
                letters.offer(&stored.message, &stored.fields());
            }
        }
    }
    Ok(has_more)
}
