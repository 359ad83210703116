//! Saga instances, their steps, and the preview of cancelling or resolving one.

use acemq::{SagaInstance, SagaStatus, SagaStep, StepAttempts};
use axum::{body::Bytes, http::Uri, response::Redirect};
use maud::{Markup, html};
use serde::Deserialize;

use super::{
    parts::{
        act, ago, amount, block, empty, field, moment, no_database, post, table_failure, trace_link,
    },
    request::{Page, State, conflict, form, link, propose, query},
    view::View,
};
use crate::{
    commands::{
        console::{
            actions::{Preview, Task},
            app::App,
            decode::cut,
            stores::{Resolution, SagaChange},
        },
        saga::view::{STRANDED_ADVICE, decisive, instance_status, name, reason, status},
    },
    failure::Failure,
    output::timestamp,
};

const LISTED: usize = 200;

#[derive(Deserialize)]
struct Filter {
    status: Option<String>,
}

#[derive(Deserialize)]
struct Which {
    table: String,
    saga: String,
    id: String,
    step: Option<String>,
}

#[derive(Deserialize)]
struct How {
    note: Option<String>,
    reason: Option<String>,
}

fn href(table: &str, instance: &SagaInstance) -> String {
    link("/sagas/instance", &[("table", table), ("saga", &instance.saga), ("id", &instance.id)])
}

pub(super) fn anchor(table: &str, instance: &SagaInstance) -> Markup {
    html! { a.id href=(href(table, instance)) data-row { (name(instance)) } }
}

pub(super) async fn list(app: State, uri: Uri) -> Page {
    let wanted = match query::<Filter>(&uri)?.status {
        None => SagaStatus::Unresolved,
        Some(text) => SagaStatus::from_stored(&text.to_ascii_uppercase())
            .ok_or_else(|| Failure::usage(format!("there is no saga status {text}")))?,
    };
    let mut sections = Vec::new();
    if app.stores.is_some() {
        let stores = app.stores()?;
        for table in stores.saga_tables() {
            // The extra row shows whether the list is truncated.
            let found = stores.instances(&table, wanted, LISTED + 1).await;
            sections.push((table, found));
        }
    }
    let content = html! {
        div.title {
            h1 { "Sagas" }
            nav.tabs aria-label="Status" { @for it in SagaStatus::ALL {
                a href={ "/sagas?status=" (it.to_string()) }
                    aria-current=[(it == wanted).then_some("true")] { (it.to_string()) }
            } }
        }
        @if sections.is_empty() { section.card { (no_database()) } }
        @for (table, found) in &sections { section.card {
            h2 { (table) }
            @match found {
                Err(error) => (table_failure(table, error)),
                Ok(found) if found.is_empty() => {
                    (empty(&format!("No {wanted} instances"), "Choose another status to see the others."))
                }
                Ok(found) => (instances(table, found)),
            }
        } }
    };
    Ok(View::new("Sagas", content).refresh(5_000))
}

fn instances(table: &str, found: &[SagaInstance]) -> Markup {
    html! {
        table {
            thead { tr { th { "Instance" } th { "Step" } th.wide { "Reason" } th { "Changed" } } }
            tbody { @for instance in found.iter().take(LISTED) {
                @let step = decisive(instance);
                tr {
                    td {
                        (anchor(table, instance))
                        @if instance.is_abandoned { " " span.badge.abandoned { "abandoned" } }
                    }
                    td data-label="Step" { @if let Some(step) = step { (step.name) } }
                    td { (cut(&reason(instance).unwrap_or_default(), 200)) }
                    td.muted { (ago(instance.updated_at)) }
                }
            } }
        }
        @if found.len() > LISTED { p.muted { "Showing the " (LISTED) " least recently changed." } }
    }
}

pub(super) async fn show(app: State, uri: Uri) -> Page {
    let Which { table, saga, id, .. } = query(&uri)?;
    let instance = app.stores()?.instance(&table, &saga, &id).await?;
    let state = instance_status(&instance);
    let awaited = instance.current_step().filter(|_| instance.waits_until.is_some());
    // A waiting instance is due at its timeout, unless it has been notified.
    let due = instance.due_at.filter(|due| instance.waits_until.is_none() || due.elapsed().is_ok());
    let content = html! {
        p.crumb { a href="/sagas" { "Sagas" } }
        div.title {
            h1 { (name(&instance)) }
            div.buttons { span #status .badge.(state) { (state) } (trace_link(&name(&instance))) }
        }
        @if let Some(fault) = &instance.fault { div.notice.bad { (fault) } }
        @if let Some(reason) = &instance.stranded {
            div.notice.bad { "Stranded: " (reason) "; " (STRANDED_ADVICE) }
        }
        div.columns {
            div { @for it in &instance.steps { (step(&app, &table, &instance, it)) } }
            div {
                section.card { h2 { "Instance" } dl {
                    (field("Waits for", awaited.map(|step| &step.name)))
                    (field("Times out", instance.waits_until.map(moment)))
                    (field("Failure", instance.failure().map(|failure| failure.reason())))
                    (field("Begun", Some(ago(instance.created_at))))
                    (field("Changed", Some(ago(instance.updated_at))))
                    (field(if instance.is_held { "Held until" } else { "Due" }, due.map(timestamp)))
                    (field("Deadline", instance.deadline_at.map(timestamp)))
                } }
                @if app.may_act() && instance.is_cancellable { (cancel(&app, &table, &instance)) }
                @if app.may_act() && can_abandon(&instance) { (abandon(&app, &table, &instance)) }
                section.card { h2 { "Input" } (block(&instance.input)) }
            }
        }
    };
    Ok(View::new(name(&instance), content).refresh(5_000))
}

/// Whether `acemq saga resolve` would offer this step.
fn is_open(instance: &SagaInstance, step: &SagaStep) -> bool {
    let mut open = instance.unresolved().chain(decisive(instance));
    instance.status == SagaStatus::Unresolved && open.any(|open| open.name == step.name)
}

fn can_abandon(instance: &SagaInstance) -> bool {
    !instance.status.is_over() && !instance.is_held && instance.fault.is_none()
}

fn cancel(app: &App, table: &str, instance: &SagaInstance) -> Markup {
    let which = [("table", table), ("saga", &instance.saga), ("id", &instance.id)];
    html! {
        section.card {
            h2 { "Cancel" }
            p.muted { "Stops the instance, and has a worker undo its steps." }
            div.toolbar.resolve { (post(app, &link("/sagas/resolve", &which), html! {
                input type="text" name="reason" placeholder="Why it is cancelled"
                    aria-label="Why it is cancelled" required;
                button.danger { "Cancel instance…" }
            })) }
        }
    }
}

fn abandon(app: &App, table: &str, instance: &SagaInstance) -> Markup {
    let which = [("table", table), ("saga", &instance.saga), ("id", &instance.id)];
    html! {
        section.card {
            h2 { "Abandon" }
            p.muted { "Ends the instance without compensating. Undo its steps yourself first." }
            div.toolbar.resolve { (post(app, &link("/sagas/resolve", &which), html! {
                input type="text" name="note" placeholder="How it was undone"
                    aria-label="How it was undone" required;
                button.danger { "Abandon…" }
            })) }
        }
    }
}

fn step(app: &App, table: &str, instance: &SagaInstance, step: &SagaStep) -> Markup {
    let which =
        [("table", table), ("saga", &instance.saga), ("id", &instance.id), ("step", &step.name)];
    let (resolve, state) = (link("/sagas/resolve", &which), status(step));
    html! {
        section.card {
            div.title { h2 { (step.name) } span.badge.(state) { (state) } }
            dl {
                (field("Action", attempts(&step.attempts)))
                (field("In doubt", step.is_in_doubt.then_some("it may have taken effect")))
                (field("Output", step.made.as_deref().map(block)))
                (field("Compensation", attempts(&step.compensation)))
                (field("Note", step.note.as_deref()))
            }
            @if app.may_act() && is_open(instance, step) {
                div.toolbar.resolve {
                    @if step.compensation.begun > 0 { (act(app, &resolve, "primary", "Retry compensation…")) }
                    (post(app, &resolve, html! {
                        input type="text" name="note" placeholder="How it was fixed"
                            aria-label="How it was fixed" required;
                        button { "Mark resolved…" }
                    }))
                }
            }
        }
    }
}

fn attempts(attempts: &StepAttempts) -> Option<Markup> {
    (attempts.begun > 0).then(|| {
        html! {
            (amount(attempts.begun.into(), "attempt"))
            @if attempts.crashed > 0 { ", " (attempts.crashed) " crashed" }
            @if attempts.is_under_way { ", in progress" }
            @if let Some(reason) = &attempts.failure { ": " (reason) }
        }
    })
}

pub(super) async fn resolve(app: State, uri: Uri, fields: Bytes) -> Page<Redirect> {
    let Which { table, saga, id, step } = query(&uri)?;
    let How { note, reason } = form(&fields)?;
    if note.as_ref().is_some_and(|note| note.trim().is_empty()) {
        return Err(Failure::usage("the note is empty").help("say how the step was fixed").into());
    }
    if reason.as_ref().is_some_and(|reason| reason.trim().is_empty()) {
        return Err(Failure::usage("the reason is empty").help("say why it is cancelled").into());
    }
    let instance = app.stores()?.instance(&table, &saga, &id).await?;
    let mut details = vec![("table", table.clone()), ("instance", name(&instance))];
    for (label, text) in [("step", &step), ("note", &note), ("reason", &reason)] {
        details.extend(text.clone().map(|text| (label, text)));
    }
    let (title, change) = match (step, note, reason) {
        (None, None, Some(reason)) if instance.is_cancellable => {
            ("Cancel 1 instance", SagaChange::Cancel { reason })
        }
        (None, Some(note), None) if can_abandon(&instance) => {
            ("Abandon 1 instance", SagaChange::Abandon { note })
        }
        (None, ..) => return Err(conflict("this instance is running or has finished")),
        (Some(step), ..) if !instance.step(&step).is_some_and(|step| is_open(&instance, step)) => {
            return Err(conflict("this step is no longer unresolved"));
        }
        (Some(step), Some(note), _) => {
            ("Mark 1 step as resolved", SagaChange::Resolve { step, note })
        }
        (Some(step), None, _) => ("Retry 1 compensation", SagaChange::Retry { step }),
    };
    let preview = Preview {
        title: title.into(),
        details,
        count: 1,
        back: href(&table, &instance),
        ..Preview::default()
    };
    let resolution = Resolution { table, saga, id, change, seen: instance.updated_at };
    propose(&app, Task::Resolve(resolution), preview)
}
