//! One instance: its steps, and the changes that its state allows.

use acemq::saga::{SagaInstance, SagaStep, StepAttempts};
use axum::http::Uri;
use maud::{Html, html};

use super::{
    forms::{Decision, Draft},
    links::{Which, about, badge, href, resume_all_link},
};
use crate::{
    commands::{
        console::{
            app::App,
            pages::{
                parts::{act, ago, amount, block, field, moment, trace_link},
                request::{Page, State, link, query},
                view::{View, prose},
            },
        },
        saga::{
            diagnosis::diagnose,
            effects::{abandon_warning, pivot_obstacle},
            view::{is_hook, name, retried, status, step_label},
            way_out::WayOut,
        },
    },
    output::timestamp_in_seconds,
    store::age,
};

pub(in super::super) async fn show(app: State, uri: Uri) -> Page {
    let which: Which = query(&uri)?;
    let draft = Draft::at(&app, &uri)?;
    let found = async { app.stores()?.instance(&which.table, &which.saga, &which.id).await };
    let instance = found.await.map_err(|failure| draft.despite(&app, &which, failure.into()))?;
    let table = which.table;
    let diagnosis = diagnose(&instance);
    let awaited = instance.current_step().filter(|_| instance.waits_until.is_some());
    // A waiting instance is due at its timeout, unless it has been notified.
    let due = instance.due_at.filter(|due| instance.waits_until.is_none() || due.elapsed().is_ok());
    let content = html! {
        p.crumb { a href="/sagas" { "Sagas" } }
        div.title {
            h1 { (name(&instance)) }
            div.buttons { span #status { (badge(&instance)) } (trace_link(&name(&instance))) }
        }
        (notices(&instance))
        (ways_out(&diagnosis.ways_out))
        div.columns {
            div { @for each in &instance.steps { (step(&app, &table, &instance, each, &draft)) } }
            div {
                section.card { h2 { "Instance" } dl {
                    (field("Waits for", awaited.map(|step| &step.name)))
                    (field("Times out", instance.waits_until.map(moment)))
                    (field("Cause", instance.cause.map(|cause| cause.as_str())))
                    (field("Failure", instance.failure().map(|failure| failure.reason())))
                    (field("Begun", Some(ago(instance.created_at))))
                    (field("Changed", Some(ago(instance.updated_at))))
                    (field(if instance.is_held { "Held until" } else { "Due" }, due.map(timestamp_in_seconds)))
                    (field("Deadline", instance.deadline_at.map(timestamp_in_seconds)))
                } }
                @if let Some(each) = &instance.on_failure { (hook(&app, &table, &instance, each, &draft)) }
                @if app.may_act() {
                    @if diagnosis.can_resume { (resume(&app, &table, &instance)) }
                    (cancel(&app, &table, &instance, &draft))
                    @if diagnosis.can_abandon { (abandon(&app, &table, &instance, &draft)) }
                }
                section.card { h2 { "Input" } (block(&instance.input)) }
            }
        }
    };
    Ok(View::new(name(&instance), content).refresh(5_000))
}

fn notices(instance: &SagaInstance) -> Html {
    html! {
        @if let Some(fault) = &instance.fault { div.notice.bad { (fault) } }
        @if let Some(reason) = &instance.stranded {
            div.notice.bad { "Stranded: " (reason) }
        }
        @if let Some(step) = instance.current_step().filter(|_| instance.is_halted) {
            div.notice.bad {
                strong { "Halted at " (step.name) @if let Some(reason) = &step.attempts.failure { ": " (reason) } }
                @if let Some(obstacle) = pivot_obstacle(instance) { p { (prose(&obstacle)) } }
            }
        }
        @if let Some((what, attempts)) = retried(instance) {
            div.notice.warning {
                "Retrying " (what)
                @if let Some(since) = attempts.first_at { " for " (age(since)) }
                @if let Some(reason) = &attempts.failure { ": " (reason) }
            }
        }
    }
}

fn ways_out(all: &[WayOut<'_>]) -> Html {
    // The card of an unresolved step offers its own.
    let general = all.iter().filter(|way| !matches!(way, WayOut::Retry(_) | WayOut::Resolve(_)));
    let advice = Vec::from_iter(general.map(|way| prose(way.advice())));
    html! { @if !advice.is_empty() {
        section.card { h2 { "What you can do" } ul { @for text in advice { li { (text) } } } }
    } }
}

fn resume(app: &App, table: &str, instance: &SagaInstance) -> Html {
    let one = about("/sagas/resume", table, instance);
    if instance.retrying().is_some() {
        return html! { section.card {
            h2 { "Resume" }
            p.muted { "A worker tries again now, with fresh attempts." }
            div.toolbar.resolve { (act(app, &one, "", "Resume…")) }
        } };
    }
    let Some(step) = instance.current_step().filter(|_| instance.is_halted) else {
        return html! { section.card {
            h2 { "Check again" }
            p.muted { "Has a worker check the condition now, in case the service did not notify." }
            div.toolbar.resolve { (act(app, &one, "", "Check again…")) }
        } };
    };
    let all = resume_all_link(table, &instance.saga, &step.name, &href(table, instance));
    let is_resend = diagnose(instance).would_resend();
    html! {
        section.card {
            h2 { "Resume" }
            p.muted { @if is_resend {
                "A worker sends the command again under a new id."
            } @else { "A worker runs the step with fresh attempts." } }
            div.toolbar.resolve {
                (act(app, &one, if is_resend { "danger" } else { "primary" }, "Resume…"))
                (act(app, &all, "", "Resume all at this step…"))
            }
        }
    }
}

/// The form that cancels the instance, or the reason why its pivot rules that out.
fn cancel(app: &App, table: &str, instance: &SagaInstance, draft: &Draft) -> Html {
    let which = Which::of(table, instance);
    html! {
        @if instance.is_cancellable {
            section.card {
                h2 { "Cancel" }
                p.muted { "Stops the instance, and has a worker undo its steps." }
                div.toolbar.resolve { (draft.form(app, Decision::Cancel, &which)) }
            }
        } @else if let Some(obstacle) = pivot_obstacle(instance) {
            section.card {
                h2 { "Cancel" }
                p.muted { "The instance cannot be cancelled. " (prose(&obstacle)) }
                @if diagnose(instance).can_rule_out() {
                    p.muted { "If you have verified that it took no effect, a worker can undo the earlier steps." }
                    div.toolbar.resolve { (draft.form(app, Decision::RuleOut, &which)) }
                }
            }
        }
    }
}

fn abandon(app: &App, table: &str, instance: &SagaInstance, draft: &Draft) -> Html {
    html! {
        section.card {
            h2 { "Abandon" }
            p.muted { "Ends the instance without running anything. " (prose(&abandon_warning(instance))) }
            div.toolbar.resolve { (draft.form(app, Decision::Abandon, &Which::of(table, instance))) }
        }
    }
}

fn step(app: &App, table: &str, instance: &SagaInstance, step: &SagaStep, draft: &Draft) -> Html {
    let state = status(instance, step);
    html! {
        section.card {
            div.title { h2 { (step_label(step)) } span.badge.(state) { (state) } }
            dl {
                (field("Action", attempts(&step.attempts)))
                (field("In doubt", step.is_in_doubt.then_some("it may have taken effect")))
                (field("Output", step.made.as_deref().map(block)))
                (field("Compensation", attempts(&step.compensation)))
                (field("Note", step.note.as_deref()))
            }
            (resolution(app, table, instance, step, draft))
        }
    }
}

fn hook(app: &App, table: &str, instance: &SagaInstance, hook: &SagaStep, draft: &Draft) -> Html {
    let state = status(instance, hook);
    html! {
        section.card #hook {
            div.title { h2 { "Failure hook" } span.badge.(state.replace(' ', "-")) { (state) } }
            dl {
                (field("Attempts", attempts(&hook.compensation)))
                (field("Note", hook.note.as_deref()))
            }
            (resolution(app, table, instance, hook, draft))
        }
    }
}

/// The forms that retry or resolve a step or the hook, if it is unresolved.
fn resolution(
    app: &App,
    table: &str,
    instance: &SagaInstance,
    step: &SagaStep,
    draft: &Draft,
) -> Html {
    let which = Which { step: Some(step.name.clone()), ..Which::of(table, instance) };
    let retry = if is_hook(instance, step) { "Retry hook…" } else { "Retry compensation…" };
    let ways_out = diagnose(instance).ways_out;
    html! {
        @if app.may_act() && ways_out.contains(&WayOut::Resolve(&step.name)) {
            div.toolbar.resolve {
                @if ways_out.contains(&WayOut::Retry(&step.name)) {
                    (act(app, &link("/sagas/retry", &which), "primary", retry))
                }
                (draft.form(app, Decision::Resolve, &which))
            }
        }
    }
}

fn attempts(attempts: &StepAttempts) -> Option<Html> {
    (attempts.begun > 0).then(|| {
        html! {
            (amount(attempts.begun.into(), "attempt"))
            @if attempts.crashed > 0 { ", " (attempts.crashed) " crashed" }
            @if attempts.is_under_way { ", in progress" }
            @if let Some(reason) = &attempts.failure { ": " (reason) }
        }
    })
}
