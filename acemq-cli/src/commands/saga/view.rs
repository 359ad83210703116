//! Formatting an instance as text and JSON.

use std::time::Duration;

use acemq::{SagaInstance, SagaStatus, SagaStep, SagaStepStatus, StepAttempts};
use serde::Serialize;
use serde_json::{Value, json, value::RawValue};

use crate::{
    output::{size, timestamp, when},
    search::Match,
};

/// The most bytes of an input, output or reason in text output.
const SHOWN: usize = 1_000;

/// An instance that has been due for this long has no worker, or too few.
pub(crate) const OVERDUE: Duration = Duration::from_secs(60);

/// The remedy for an instance whose stored values a worker cannot read.
pub(crate) const STRANDED_ADVICE: &str = "deploy a release that can read the stored values, for \
    example with `#[serde(default)]` on a new field; its workers resume within a minute";

/// `SAGA/ID`.
pub(crate) fn name(instance: &SagaInstance) -> String {
    format!("{}/{}", instance.saga, instance.id)
}

/// Truncates a long text.
pub(super) fn shortened(text: &str) -> String {
    match text.floor_char_boundary(SHOWN) {
        cut if cut < text.len() => format!("{}… ({}; see --json)", &text[..cut], size(text.len())),
        _ => text.to_owned(),
    }
}

/// Tells an abandoned instance from a compensated one, whose status it has in the table.
pub(crate) fn instance_status(instance: &SagaInstance) -> String {
    if instance.is_abandoned { "abandoned".to_owned() } else { instance.status.to_string() }
}

pub(crate) fn status(step: &SagaStep) -> String {
    format!("{:?}", step.status).to_lowercase()
}

/// The step that an instance is at, or that keeps it unresolved, or that made it fail.
pub(crate) fn decisive(instance: &SagaInstance) -> Option<&SagaStep> {
    let steps = instance.steps.iter();
    let being_undone = steps.clone().rfind(|step| {
        step.compensation.begun > 0
            && matches!(step.status, SagaStepStatus::Done | SagaStepStatus::Failed)
    });
    let failed = steps.clone().rfind(|step| step.attempts.failure.is_some());
    match instance.status {
        SagaStatus::Unresolved => instance.unresolved().next().or(being_undone).or(failed),
        SagaStatus::Compensating => being_undone.or(failed),
        SagaStatus::Compensated => failed,
        _ => instance.current_step(),
    }
}

/// Why an instance is stranded, until when it waits, or else its last failure.
pub(crate) fn reason(instance: &SagaInstance) -> Option<String> {
    let stranded = instance.stranded.as_ref().map(|reason| format!("stranded: {reason}"));
    let waiting = instance.waits_until.map(|until| format!("waits until {}", when(until)));
    instance.fault.clone().or(stranded).or(waiting).or_else(|| {
        let step = decisive(instance)?;
        step.compensation.failure.as_ref().or(step.attempts.failure.as_ref()).cloned()
    })
}

/// The step that an instance waits for, and until when.
pub(super) fn wait(instance: &SagaInstance) -> Option<String> {
    Some(format!("{} until {}", instance.current_step()?.name, when(instance.waits_until?)))
}

/// An instance in JSON. Its input and its steps' outputs are passed through unchanged.
#[derive(Serialize)]
pub(super) struct InstanceView<'a> {
    saga: &'a str,
    id: &'a str,
    status: String,
    abandoned: bool,
    current_step: Option<&'a str>,
    waits_until: Option<String>,
    failure: Option<String>,
    held: bool,
    created_at: String,
    updated_at: String,
    due_at: Option<String>,
    deadline_at: Option<String>,
    fault: Option<&'a str>,
    stranded: Option<&'a str>,
    input: Option<&'a RawValue>,
    steps: Vec<StepView<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    matched: Option<&'a Match>,
}

#[derive(Serialize)]
struct StepView<'a> {
    name: &'a str,
    status: String,
    in_doubt: bool,
    output: Option<&'a RawValue>,
    action: Value,
    compensation: Value,
    note: Option<&'a str>,
}

impl<'a> InstanceView<'a> {
    pub(super) fn of(instance: &'a SagaInstance) -> Self {
        let steps = instance.steps.iter().map(|step| StepView {
            name: &step.name,
            status: status(step),
            in_doubt: step.is_in_doubt,
            output: step.made.as_deref().and_then(|made| serde_json::from_str(made).ok()),
            action: attempts(&step.attempts),
            compensation: attempts(&step.compensation),
            note: step.note.as_deref(),
        });
        Self {
            saga: &instance.saga,
            id: &instance.id,
            status: instance.status.to_string(),
            abandoned: instance.is_abandoned,
            current_step: instance.current_step().map(|step| &*step.name),
            waits_until: instance.waits_until.map(timestamp),
            failure: instance.failure().map(|failure| failure.reason()),
            held: instance.is_held,
            created_at: timestamp(instance.created_at),
            updated_at: timestamp(instance.updated_at),
            due_at: instance.due_at.map(timestamp),
            deadline_at: instance.deadline_at.map(timestamp),
            fault: instance.fault.as_deref(),
            stranded: instance.stranded.as_deref(),
            input: serde_json::from_str(&instance.input).ok(),
            steps: steps.collect(),
            matched: None,
        }
    }

    pub(super) fn matched(self, matched: Option<&'a Match>) -> Self {
        Self { matched, ..self }
    }
}

fn attempts(attempts: &StepAttempts) -> Value {
    json!({
        "begun": attempts.begun,
        "failed": attempts.failed,
        "crashed": attempts.crashed,
        "under_way": attempts.is_under_way,
        "reason": attempts.failure,
        "first_at": attempts.first_at.map(timestamp),
        "ended_at": attempts.ended_at.map(timestamp),
    })
}
