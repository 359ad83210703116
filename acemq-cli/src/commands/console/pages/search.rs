//! One search over all dead-letter queues, stuck outbox records and sagas.

use acemq::{SagaInstance, StuckRecord};
use axum::http::Uri;
use maud::{Markup, html};

use super::{
    dead_letters::{search_notes, table},
    freshness::{change, is_current, is_pending},
    parameters::Parameters,
    parts::{ago, amount, empty, excerpt, number, search_form, sentence},
    queues::{NAME_THE_QUEUES, with_dead_letters},
    quorum::{Origin, offer},
    record,
    request::{Page, State, link, query, queue_path},
    sagas,
    view::View,
};
use crate::{
    commands::{
        console::{
            app::{App, Indexed},
            snapshot::{Cursor, Selection, Sort},
            stores::Stores,
        },
        dlq::home_of,
        outbox::records::destination,
    },
    exit::Exit,
    failure::Result,
    search::{Findings, Match, SCANNED, Term, unreadable_note},
};

/// How many matches of a queue are shown. Its own page has the rest.
const LETTERS: usize = 10;
/// How many matches of a table are shown.
const ROWS: usize = 50;

#[derive(Default)]
struct Results {
    sections: Vec<Markup>,
    /// The queues and tables that were searched.
    searched: Vec<String>,
    /// The sources that were skipped or only partly searched.
    gaps: Vec<Markup>,
    /// Whether a queue is being read, so that the page must update itself.
    is_pending: bool,
}

pub(super) async fn show(app: State, uri: Uri) -> Page {
    let parameters: Parameters = query(&uri)?;
    let filter = Parameters { search: parameters.search, ..Parameters::default() };
    let (selection, text) = (filter.selection()?, filter.search.as_deref().unwrap_or_default());
    let mut results = Results::default();
    if let Some(term) = &selection.search {
        results.add_queues(&app, &filter, &selection).await?;
        match app.stores.as_ref().map(|_| app.stores()) {
            None => {}
            Some(Ok(stores)) => results.add_tables(stores, term).await,
            Some(Err(outage)) => {
                results.gaps.push(html! { "Outbox and sagas: " (sentence(outage.text())) })
            }
        }
    }
    let content = html! {
        div.title { h1 { "Search" } (search_form(&app, text)) }
        @if home_of(text.trim()).is_some() {
            p { "Open the queue " a href=(queue_path("dead-letters", text.trim())) { (text.trim()) } "." }
        }
        @if !results.gaps.is_empty() {
            div.notice.warning #gaps {
                strong { "The search is incomplete." }
                ul { @for gap in &results.gaps { li { (gap) } } }
            }
        }
        (offer(&app, Origin::Search, &filter))
        @for section in &results.sections { (section) }
        @if selection.search.is_none() {
            section.card { (empty(
                "Find a message, record or saga",
                "Enter an id, a correlation id, or any text from a body, header or error.",
            )) }
        } @else {
            @if results.sections.is_empty() {
                section.card { (empty("No matches", "Messages in work queues and records that are not stuck are not searched.")) }
            }
            p.muted #searched {
                @if !results.searched.is_empty() { "Searched " (results.searched.join(", ")) ". " }
                @if app.stores.is_none() { "No database is configured." }
                @else { "A finished saga is found only by its whole id." }
            }
        }
    };
    let view = View::new("Search", content);
    Ok(if results.is_pending { view.live() } else { view })
}

impl Results {
    async fn add_queues(
        &mut self,
        app: &App,
        filter: &Parameters,
        selection: &Selection,
    ) -> Result {
        match &app.readings.lock().queues {
            Some(Ok(queues)) if queues.keys().any(|name| home_of(name).is_some()) => {}
            Some(Ok(_)) => {
                self.gaps.push(html! { "No dead-letter queues were found. " (NAME_THE_QUEUES) })
            }
            Some(Err(outage)) => {
                self.gaps.push(html! { "Dead letters: " (sentence(outage.text())) })
            }
            None => self.gaps.push(html! { "Dead letters: the console is still connecting." }),
        }
        let mut queues = Vec::from_iter(with_dead_letters(app).into_iter().map(|(name, _)| name));
        let others =
            Vec::from_iter(app.snapshots.lock().keys().filter(|it| !queues.contains(it)).cloned());
        queues.extend(others);
        for queue in queues {
            let is_pending = is_pending(app, &queue);
            self.is_pending |= is_pending;
            let (path, Indexed { snapshot, failure, .. }) =
                (queue_path("dead-letters", &queue), app.indexed(&queue));
            let mut gap = |text: String| {
                self.gaps.push(html! { a href=(link(&path, filter)) { (queue) } ": " (text) });
            };
            let Some(snapshot) = snapshot else {
                gap(failure.map_or_else(|| "Not read yet.".to_owned(), |it| sentence(it.text())));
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
            let notes = [(summary.unread > 0).then_some(unread), stale];
            notes.into_iter().flatten().chain(search_notes(&summary)).for_each(gap);
            let page = snapshot.page(selection, Sort::Newest, Cursor::Start, LETTERS).await?;
            if !page.letters.is_empty() {
                self.sections.push(html! { section.card {
                    div.title {
                        h2 { a href=(link(&path, filter)) { (queue) } }
                        span.muted { "Snapshot taken " (ago(snapshot.taken_at)) }
                    }
                    (table(&path, &page.letters, false, None))
                    @if page.has_next { p { a href=(link(&path, filter)) { "Show all matches" } } }
                } });
            }
            self.searched.push(queue);
        }
        Ok(())
    }

    async fn add_tables(&mut self, stores: &Stores, term: &Term) {
        for (table, _) in &stores.outboxes {
            let found = stores.search_outbox(table, term).await;
            self.add_table(table, found, ["Stuck record", "Destination", "Added"], record_row);
        }
        for table in stores.saga_tables() {
            let found = stores.search_sagas(&table, term).await;
            self.add_table(&table, found, ["Saga", "Status", "Changed"], saga_row);
        }
    }

    fn add_table<T>(
        &mut self,
        table: &str,
        found: Result<Findings<T>>,
        [key, detail, time]: [&str; 3],
        row: fn(&str, &T, &Match) -> Markup,
    ) {
        let Findings { rows, is_partial, unreadable } = match found {
            Ok(found) => found,
            // Many systems have only an outbox, or only sagas.
            Err(failure) if failure.exit() == Exit::NotFound => return,
            Err(failure) => {
                return self.gaps.push(html! { (table) ": " (sentence(failure.text())) });
            }
        };
        self.searched.push(table.to_owned());
        if unreadable > 0 {
            let note = unreadable_note(&amount(unreadable, "record"));
            self.gaps.push(html! { (table) ": " (sentence(&note)) });
        }
        if is_partial {
            self.gaps.push(
                html! { (table) ": Only the oldest " (number(SCANNED as u64)) " were searched." },
            );
        }
        if !rows.is_empty() {
            self.sections.push(html! { section.card {
                h2 { (table) }
                table.letters {
                    thead { tr { th { (key) } th { (detail) } th { "Match" } th { (time) } } }
                    tbody { @for (it, matched) in rows.iter().take(ROWS) { (row(table, it, matched)) } }
                }
                @if rows.len() > ROWS { p.muted { "Showing " (ROWS) " of " (number(rows.len() as u64)) "." } }
            } });
        }
    }
}

fn record_row(table: &str, stuck: &StuckRecord, matched: &Match) -> Markup {
    html! {
        tr {
            td.key { span.line { (record::anchor(table, &stuck.id)) } }
            td.kind { span.line { (destination(&stuck.exchange, &stuck.routing_key)) } }
            td.rest { (excerpt(matched)) }
            td.muted.when { @if let Some(at) = stuck.created_at { (ago(at)) } }
        }
    }
}

fn saga_row(table: &str, instance: &SagaInstance, matched: &Match) -> Markup {
    let status = instance.status.to_string();
    html! {
        tr {
            td.key { span.line { (sagas::anchor(table, instance)) } }
            td.kind { span.badge.(status) { (status) } }
            td.rest { (excerpt(matched)) }
            td.muted.when { (ago(instance.updated_at)) }
        }
    }
}
