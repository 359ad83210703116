//! Stuck and failing outbox records, and the preview of retrying the stuck ones.

use std::{collections::HashSet, time::SystemTime};

use acemq::outbox::{OutboxStore as _, SharedOutboxStore};
use acemq_sql::RecordState;
use axum::{http::Uri, response::Redirect};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    parts::{
        act, ago, amount, empty, field, no_database, number, page_links, search_form, table_failure,
    },
    record,
    request::{Page, State, conflict, link, propose, query, source_page},
    view::View,
};
use crate::{
    commands::{
        console::{
            actions::{Preview, Task},
            app::App,
            calls::bounded_call,
            snapshot::{PAGE, elide},
        },
        dlq::retention,
        outbox::records::destination,
    },
    exit::Exit,
    failure::Result,
    output::elapsed,
};

/// How many of the oldest failed records can be listed, or retried in one action.
const REACHED: usize = 10_000;

#[derive(Deserialize)]
struct Parameters {
    table: Option<String>,
    page: Option<usize>,
    id: Option<String>,
}

pub(super) async fn list(app: State, uri: Uri) -> Page {
    let Parameters { table: paged, page, .. } = query(&uri)?;
    let mut sections = Vec::new();
    let stores = app.stores.as_ref().map(|_| app.stores()).transpose()?;
    for (table, outbox) in stores.map_or(&[][..], |stores| &stores.outboxes) {
        let page = page.filter(|_| paged.as_ref() == Some(table)).unwrap_or(1);
        let records = records(&app, table, outbox, page.clamp(1, REACHED / PAGE)).await;
        sections.push((table, records.unwrap_or_else(|error| table_failure(table, &error))));
    }
    let content = html! {
        div.title { h1 { "Outbox" } (search_form(&app, "")) }
        @if sections.is_empty() { section.card { (no_database()) } }
        @for (table, records) in sections { section.card { h2 { (table) } (records) } }
    };
    Ok(View::new("Outbox", content).refresh(5_000))
}

async fn records(app: &App, table: &str, outbox: &SharedOutboxStore, page: usize) -> Result<Html> {
    let stores = app.stores()?;
    let counts = bounded_call(outbox.counts()).await?;
    let failing = stores.failing(table, &counts).await?;
    let failed = bounded_call(stores.failed_once(table)?.stuck(page * PAGE)).await?;
    // Both lists have the same order, so this one has every stuck record of the other.
    let stuck = bounded_call(outbox.stuck(page * PAGE)).await?;
    let stuck = HashSet::<_>::from_iter(stuck.iter().map(|record| &record.id));
    // A retry can empty the last page.
    let page = page.min(failed.len().div_ceil(PAGE)).max(1);
    let shown = &failed[(page - 1) * PAGE..];
    let has_more = counts.exhausted + failing > (page * PAGE) as u64;
    let turn = |page: usize| link("/outbox", &[("table", table), ("page", &page.to_string())]);
    let from = turn(page);
    let retry_all = link("/outbox/retry", &[("table", table), ("from", &from)]);
    let retry = |id: &str| link("/outbox/retry", &[("table", table), ("id", id), ("from", &from)]);
    Ok(html! {
        div.toolbar {
            dl.facts {
                (field("Waiting", Some(number(counts.waiting))))
                (field("Claimed", Some(number(counts.claimed))))
                (field("Failing", (failing > 0).then(|| number(failing))))
                (field("Stuck", Some(number(counts.exhausted))))
                (field("Scheduled", (counts.scheduled > 0).then(|| number(counts.scheduled))))
                (field("Oldest", counts.oldest.map(elapsed)))
            }
            @if !stuck.is_empty() { (act(app, &retry_all, "primary", "Retry all…")) }
        }
        @if failed.is_empty() {
            (empty("No stuck records", "A record is stuck when it has used all its attempts."))
        } @else {
            @if failing > 0 {
                p.muted { "A relay tries a failing record again by itself, until it is stuck." }
            }
            table.letters {
                thead { tr {
                    th { "Record and destination" } th { "State" } th { "Last error" }
                    th.number { "Attempts" } th { "Added" } th {}
                } }
                tbody { @for record in shown { tr {
                    @let is_stuck = stuck.contains(&record.id);
                    @let to = destination(&record.exchange, &record.routing_key);
                    td.key { (record::anchor(table, &record.id)) small.line.muted title=(to) { (to) } }
                    td { @if is_stuck { span.badge.stuck { "stuck" } } @else { span.badge.warning { "failing" } } }
                    td.rest { (elide(record.last_error.as_deref().unwrap_or("none was recorded"))) }
                    td.number data-label="Attempts" { (record.attempts) }
                    td.muted { @if let Some(at) = record.created_at { (ago(at)) } }
                    td.number { @if is_stuck { (act(app, &retry(&record.id), "small", "Retry…")) } }
                } } }
            }
        }
        @if has_more && page * PAGE == REACHED {
            p.muted { "Only the oldest " (number(REACHED as u64)) " are listed." }
        }
        (page_links(page, has_more && page * PAGE < REACHED, turn))
    })
}

/// The id and creation time of the oldest stuck records, or of this one if it is stuck.
async fn stuck(
    app: &App,
    table: &str,
    id: Option<&str>,
) -> Result<Vec<(String, Option<SystemTime>)>> {
    let stores = app.stores()?;
    let Some(id) = id else {
        let oldest = bounded_call(stores.outbox(table)?.stuck(REACHED)).await?;
        return Ok(oldest.into_iter().map(|record| (record.id, record.created_at)).collect());
    };
    match stores.record(table, id).await {
        Ok((entry, RecordState::Exhausted)) => {
            Ok(vec![(entry.id, entry.record.ok().map(|record| record.created_at()))])
        }
        Err(failure) if failure.exit() != Exit::NotFound => Err(failure),
        _ => Ok(Vec::new()),
    }
}

pub(super) async fn retry(app: State, uri: Uri) -> Page<Redirect> {
    let Parameters { table, id, .. } = query(&uri)?;
    let table = table.unwrap_or_default();
    let stuck = stuck(&app, &table, id.as_deref()).await?;
    let old = stuck.iter().filter(|(_, created_at)| retention::may_be_forgotten(*created_at));
    let warnings = Vec::from_iter(retention::warning(old.count() as u64));
    let ids: Vec<_> = stuck.into_iter().map(|(id, _)| id).collect();
    if ids.is_empty() {
        return Err(conflict("these records are no longer stuck"));
    }
    let count = ids.len() as u64;
    let mut details = vec![("table", table.clone())];
    if let [id] = &ids[..] {
        details.push(("record", id.clone()));
    }
    let oldest = if ids.len() == REACHED { "the oldest " } else { "" };
    let title = format!("Retry {oldest}{}", amount(count, "outbox record"));
    let back = source_page(&uri, "/outbox")?;
    propose(
        &app,
        Task::Retry { table, ids },
        Preview { title, details, count, warnings, back, ..Preview::default() },
    )
}
