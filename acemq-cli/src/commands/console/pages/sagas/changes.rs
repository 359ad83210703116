//! The previews of resuming, cancelling, abandoning and resolving instances.

use std::collections::BTreeMap;

use acemq::saga::{SagaInstance, SagaStatus, SagaStep};
use axum::{body::Bytes, extract::Path, http::Uri, response::Redirect};
use serde::Deserialize;

use super::{
    forms::Decision,
    links::{Which, href},
};
use crate::{
    commands::{
        console::{
            actions::{Preview, Task},
            app::App,
            pages::{
                parts::amount,
                request::{Page, State, conflict, form, propose, query, source_page},
            },
            stores::{Resolution, SagaChange},
        },
        saga::{
            cancel::whole_reason,
            diagnosis::{Phase, diagnose},
            effects::{self, RESEND_WARNING, pivot_obstacle},
            resume::resumed_step,
            view::{instance_status, is_hook, name},
            way_out::WayOut,
        },
    },
    failure::Failure,
};

#[derive(Deserialize)]
struct Halt {
    table: String,
    saga: String,
    step: String,
}

/// Leads to the preview, or shows the form again with the typed text.
pub(in super::super) async fn decide(
    app: State,
    Path(decision): Path<Decision>,
    uri: Uri,
    fields: Bytes,
) -> Page<Redirect> {
    let which = query(&uri)?;
    let mut fields: BTreeMap<String, String> = form(&fields)?;
    let text = fields.remove(decision.field()).unwrap_or_default();
    let previewed = preview(&app, decision, &which, text.clone()).await;
    previewed.map_err(|refusal| decision.page(&app, &which, &text).refusing(refusal))
}

async fn preview(app: &App, decision: Decision, which: &Which, text: String) -> Page<Redirect> {
    let Which { table, saga, id, step } = which;
    if text.trim().is_empty() {
        let empty = Failure::usage(format!("the {} is empty", decision.field()));
        return Err(empty.help(format!("say {}", decision.prompt().to_lowercase())).into());
    }
    if decision == Decision::Cancel
        && let Err(help) = whole_reason(text.clone())
    {
        return Err(Failure::usage("the reason is too long").help(help).into());
    }
    let mut details = Vec::from_iter(step.clone().map(|step| ("step", step)));
    details.push((decision.field(), text.clone()));
    let instance = app.stores()?.instance(table, saga, id).await?;
    let diagnosis = diagnose(&instance);
    let mut warnings = Vec::new();
    let (title, change) = match decision {
        Decision::Cancel if instance.is_cancellable => {
            details.extend(effects::of_cancel(&instance));
            ("Cancel 1 instance", SagaChange::Cancel { reason: text })
        }
        Decision::RuleOut if diagnosis.can_rule_out() => {
            warnings.push(effects::rule_out_warning(&instance));
            details.extend(effects::of_cancel(&instance));
            ("Rule out the pivot of 1 instance", SagaChange::RuleOutPivot { note: text })
        }
        Decision::Abandon if diagnosis.can_abandon => {
            warnings.push(effects::abandon_warning(&instance));
            ("Abandon 1 instance", SagaChange::Abandon { note: text })
        }
        Decision::Resolve => {
            let step = unresolved(&instance, step.as_deref())?;
            let title = match is_hook(&instance, step) {
                true => "Mark 1 failure hook as resolved",
                false => "Mark 1 step as resolved",
            };
            (title, SagaChange::Resolve { step: step.name.clone(), note: text })
        }
        Decision::Cancel | Decision::RuleOut | Decision::Abandon => {
            return Err(conflict(&obstacle(decision, &instance)));
        }
    };
    let form = Some(decision.href(which));
    let draft_key = form.clone();
    let preview =
        Preview { title: title.into(), details, warnings, form, draft_key, ..Preview::default() };
    propose_for(app, table, &instance, change, preview)
}

/// Why the instance's state does not allow the decision.
fn obstacle(decision: Decision, instance: &SagaInstance) -> String {
    let is_abandon = decision == Decision::Abandon;
    let is_undoing = instance.status == SagaStatus::Compensating;
    if let Some(fault) = &instance.fault {
        fault.clone()
    } else if instance.status.is_over() || is_undoing && !is_abandon {
        format!("this instance is already {}", instance_status(instance))
    } else if let Some(obstacle) = pivot_obstacle(instance).filter(|_| !is_abandon) {
        obstacle
    } else if decision == Decision::RuleOut {
        "this instance has not halted at a pivot".to_owned()
    } else {
        "a step of this instance is running or was interrupted".to_owned()
    }
}

pub(in super::super) async fn retry(app: State, uri: Uri) -> Page<Redirect> {
    let Which { table, saga, id, step } = query(&uri)?;
    let instance = app.stores()?.instance(&table, &saga, &id).await?;
    let step = unresolved(&instance, step.as_deref())?;
    let title = match is_hook(&instance, step) {
        true => "Retry 1 failure hook",
        false => "Retry 1 compensation",
    };
    let details = vec![("step", step.name.clone())];
    let preview = Preview { title: title.into(), details, ..Preview::default() };
    propose_for(&app, &table, &instance, SagaChange::Retry { step: step.name.clone() }, preview)
}

/// The step or hook of this name, if it is unresolved.
fn unresolved<'a>(instance: &'a SagaInstance, name: Option<&str>) -> Page<&'a SagaStep> {
    let name = name.unwrap_or_default();
    let is_open = diagnose(instance).ways_out.contains(&WayOut::Resolve(name));
    let step = instance.step(name).filter(|_| is_open);
    step.ok_or_else(|| conflict("this step is no longer unresolved"))
}

pub(in super::super) async fn resume(app: State, uri: Uri) -> Page<Redirect> {
    let Which { table, saga, id, .. } = query(&uri)?;
    let instance = app.stores()?.instance(&table, &saga, &id).await?;
    let diagnosis = diagnose(&instance);
    let step = resumed_step(&instance).filter(|_| diagnosis.can_resume);
    let step =
        step.ok_or_else(|| conflict("this instance is running, or has nothing to resume"))?;
    let is_check = diagnosis.phase == Phase::AwaitsCondition;
    let title = if is_check { "Check 1 wait again" } else { "Resume 1 instance" };
    let preview = Preview {
        title: title.into(),
        details: vec![("step", step.name.clone())],
        warnings: resend_warnings(diagnosis.would_resend().into()),
        ..Preview::default()
    };
    propose_for(&app, &table, &instance, SagaChange::Resume, preview)
}

pub(in super::super) async fn resume_all(app: State, uri: Uri) -> Page<Redirect> {
    let Halt { table, saga, step } = query(&uri)?;
    let halted = app.stores()?.halted_at(&table, &saga, &step).await?;
    if halted.is_empty() {
        return Err(conflict("no instance is halted at this step any more"));
    }
    let count = halted.len() as u64;
    let resent = halted.iter().filter(|instance| diagnose(instance).would_resend()).count();
    let preview = Preview {
        title: format!("Resume {}", amount(count, "instance")),
        details: vec![("table", table.clone()), ("saga", saga.clone()), ("step", step)],
        count,
        warnings: resend_warnings(resent as u64),
        back: source_page(&uri, "/sagas")?,
        ..Preview::default()
    };
    let resolutions =
        halted.iter().map(|instance| resolution(&table, instance, SagaChange::Resume));
    let resolutions = resolutions.collect();
    propose(&app, Task::ResumeAll { table, saga, resolutions }, preview)
}

fn resend_warnings(resent: u64) -> Vec<String> {
    let senders = amount(resent, "instance");
    let warning =
        format!("this sends the command of {senders} again under a new id: {RESEND_WARNING}");
    Vec::from_iter((resent > 0).then_some(warning))
}

fn resolution(table: &str, instance: &SagaInstance, change: SagaChange) -> Resolution {
    Resolution {
        table: table.to_owned(),
        saga: instance.saga.clone(),
        id: instance.id.clone(),
        change,
        seen: instance.updated_at,
    }
}

/// Completes the preview of a change to one instance, and leads to it.
fn propose_for(
    app: &App,
    table: &str,
    instance: &SagaInstance,
    change: SagaChange,
    preview: Preview,
) -> Page<Redirect> {
    let mut details = vec![("table", table.to_owned()), ("instance", name(instance))];
    details.extend(preview.details);
    let preview = Preview { details, count: 1, back: href(table, instance), ..preview };
    propose(app, Task::Resolve(resolution(table, instance, change)), preview)
}
