//! The overview page: findings and backlogs.

use std::cmp::Reverse;

use maud::{Html, html};

use super::{
    parameters::Parameters,
    parts::{amount, chart, empty, failure, no_database, number, search_form, table_failure},
    queues::{summaries, why_none},
    quorum::Origin,
    request::{Page, State},
    sagas,
    view::{View, prose, with_code},
};
use crate::{
    commands::{
        console::{
            app::App,
            census::{Count, Group},
            readings::{Backlog, Readings},
        },
        dlq::home_of,
        doctor::{Finding, Status},
    },
    output::elapsed,
};

const MAX_QUEUES: usize = 20;
const MAX_SAGAS: usize = 5;
const UNKNOWN: &str = "–";

pub(super) async fn show(app: State) -> Page {
    let dead_letters = summaries(&app, Origin::Overview, &Parameters::default()).await?;
    let readings = app.readings.lock();
    let content = html! {
        div.title { h1 { "Overview" } (search_form(&app, "")) }
        (tiles(&readings))
        div.columns {
            div {
                section.card #dead-letters { h2 { "Dead letters" } (dead_letters) }
                section.card #findings { h2 { "Findings" } (findings(&readings)) }
            }
            div {
                section.card #queues { h2 { "Queue depths" } (queues(&app, &readings)) }
                section.card #outbox { h2 { "Outbox" } (outboxes(&app, &readings)) }
                section.card #sagas { h2 { "Sagas in trouble" } (troubled(&app, &readings)) }
            }
        }
    };
    Ok(View::new("Overview", content).live())
}

/// A total is shown only if every part of it is known.
fn tiles(readings: &Readings) -> Html {
    let depths = readings.depths().filter(|(name, _)| home_of(name).is_some());
    let dead = readings.depths().next().map(|_| depths.map(|(_, depth)| depth.latest()).sum());
    let outboxes: Option<Vec<_>> =
        readings.outboxes.values().map(|reading| Some(reading.as_ref().ok()?.counts)).collect();
    let outboxes = outboxes.filter(|all| !all.is_empty());
    let backlog = outboxes.as_ref().map(|all| all.iter().map(|counts| counts.pending()).sum());
    let stuck = outboxes.as_ref().map(|all| all.iter().map(|counts| counts.exhausted).sum());
    let tables = readings.sagas.values();
    let counts = tables.map(|census| Some(census.as_ref().ok()?.count(|it| !it.is_healthy())));
    let troubled = counts.sum::<Option<Count>>().filter(|_| !readings.sagas.is_empty());
    let sagas = troubled.map(|count| count.known);
    let is_cut = troubled.is_some_and(|count| count.has_more);
    let tile = |href: &str, name: &str, count: Option<u64>, is_bad: bool, suffix: &str| {
        html! {
            a.tile.bad[is_bad && count > Some(0)] href=(href) {
                span { (name) }
                strong { @if let Some(count) = count { (number(count)) (suffix) } @else { (UNKNOWN) } }
            }
        }
    };
    html! {
        div.tiles {
            (tile("/dead-letters", "Dead letters", dead, true, ""))
            (tile("/outbox", "Outbox backlog", backlog, false, ""))
            (tile("/outbox", "Stuck records", stuck, true, ""))
            (tile("/sagas", "Sagas in trouble", sagas, true, if is_cut { "+" } else { "" }))
        }
    }
}

fn findings(readings: &Readings) -> Html {
    let mut all: Vec<_> =
        readings.broker_findings.iter().chain(&readings.database_findings).collect();
    all.sort_by_key(|finding| finding.status);
    let (open, passed) = all.split_at(all.partition_point(|finding| finding.status != Status::Ok));
    html! {
        @if readings.broker_findings.is_empty() { p.muted { "Checking…" } }
        ul.findings { @for it in open { (finding(it)) } }
        @if !passed.is_empty() {
            details {
                summary { (amount(passed.len() as u64, "check")) " passed" }
                ul.findings { @for it in passed { (finding(it)) } }
            }
        }
    }
}

fn finding(finding: &Finding) -> Html {
    let status = finding.status.label().to_lowercase();
    // The console has pages for what the CLI's own commands do.
    let commands = finding.commands.iter().filter(|command| !command.starts_with("acemq "));
    let page = match finding.check {
        _ if finding.status > Status::Warning => None,
        "outbox" => Some(("/outbox", "Open the outbox")),
        "sagas" => Some(("/sagas", "Open the sagas")),
        _ => None,
    };
    html! {
        li {
            span.badge.(status) { (status) }
            div {
                span.muted { (finding.check) ": " } (with_code(&finding.message))
                @if let Some(advice) = &finding.advice { p.muted { (prose(advice)) } }
                @for command in commands { pre { code { (command) } } }
                @if let Some((href, label)) = page { p { a href=(href) { (label) } } }
            }
        }
    }
}

fn queues(app: &App, readings: &Readings) -> Html {
    let mut shown: Vec<_> = readings.depths().filter(|(name, _)| home_of(name).is_none()).collect();
    let all = shown.len();
    shown.sort_by_key(|(_, series)| Reverse((series.latest(), series.0.iter().max().copied())));
    shown.truncate(MAX_QUEUES);
    html! {
        @match &readings.queues {
            None => p.muted { "Connecting…" },
            Some(Err(error)) => (failure(error)),
            Some(Ok(_)) if all == 0 => (empty("No queues found", why_none(app))),
            Some(Ok(_)) => {
                @for (name, series) in &shown {
                    div.gauge { span.name { (name) } (chart(series)) b { (number(series.latest())) } }
                }
                @if all > shown.len() {
                    p.muted { "Showing the " (shown.len()) " deepest of " (all) " queues." }
                }
            }
        }
    }
}

fn outboxes(app: &App, readings: &Readings) -> Html {
    html! {
        @if app.stores.is_none() { (no_database()) }
        @else if readings.outboxes.is_empty() { p.muted { "Connecting…" } }
        @for (table, reading) in &readings.outboxes {
            @match reading {
                Err(error) => (table_failure(table, error)),
                Ok(Backlog { counts, failing, pending }) => {
                    div.gauge {
                        a.name href="/outbox" { (table) }
                        (chart(pending)) b { (number(counts.pending())) }
                    }
                    p.muted {
                        @if let Some(oldest) = counts.oldest {
                            @if *failing > 0 { (number(*failing)) " failing, " }
                            (number(counts.exhausted)) " stuck; the oldest record is " (elapsed(oldest)) " old."
                        } @else if counts.scheduled > 0 { "No record is due." }
                        @else { "Every record is published." }
                        @if counts.scheduled > 0 { " " (number(counts.scheduled)) " scheduled for later." }
                    }
                }
            }
        }
    }
}

fn troubled(app: &App, readings: &Readings) -> Html {
    html! {
        @if app.stores.is_none() { (no_database()) }
        @else if readings.sagas.is_empty() { p.muted { "Connecting…" } }
        @for (table, reading) in &readings.sagas {
            @match reading {
                Err(error) => (table_failure(table, error)),
                Ok(census) => {
                    @let instances = Vec::from_iter(census.instances.iter().filter(|it| Group::of(it).is_trouble()));
                    @let overdue = census.count(|group| group == Group::Overdue);
                    @if instances.is_empty() && overdue.known == 0 { p.muted { "None in " (table) "." } }
                    @for instance in instances.iter().take(MAX_SAGAS) {
                        div.gauge {
                            span.name { (sagas::anchor(table, instance)) }
                            (sagas::badge(instance))
                        }
                    }
                    @if instances.len() > MAX_SAGAS { p { a href="/sagas" { "Show all" } } }
                    @if overdue.known > 0 {
                        p { a href="/sagas?status=overdue" {
                            @if overdue.has_more { "At least " } (amount(overdue.known, "overdue instance"))
                        } }
                    }
                }
            }
        }
    }
}
