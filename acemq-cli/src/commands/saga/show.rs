//! `acemq saga show`: one instance, step by step.

use acemq::{SagaInstance, SagaStatus, SagaStep, SagaStore, StepAttempts};
use clap::Args;

use super::{
    InstanceArguments,
    cancel::{cancel_advice, rule_out_advice},
    effects::{awaits_condition, is_halted_at_pivot, would_resend},
    view::{
        InstanceView, OVERDUE, STRANDED_ADVICE, decisive, instance_status, is_hook, name,
        shortened, status, step_label, wait,
    },
};
use crate::{
    failure::Result,
    output::{Output, Table, counted, escape::quoted, when},
    store::Store,
};

/// Show an instance's input, step outputs and failures
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Show {
    #[command(flatten)]
    instance: InstanceArguments,
}

const EXAMPLES: &str = "\
Examples:
  acemq saga show booking/trip-7
  acemq saga show booking trip-7 --json";

impl Show {
    pub(super) async fn run(self, sagas: &impl SagaStore, store: &Store<'_>) -> Result {
        let instance = self.instance.find(sagas, store).await?;
        let output = store.output();
        if output.is_json() {
            return output.object(&InstanceView::of(&instance));
        }
        print(&instance, output)?;
        advise(&instance, store);
        Ok(())
    }
}

fn print(instance: &SagaInstance, output: &Output) -> Result {
    let due = if instance.is_held { "held until" } else { "due" };
    output.fields([
        ("instance", name(instance)),
        ("status", instance_status(instance)),
        ("cause", instance.cause.map(|cause| cause.to_string()).unwrap_or_default()),
        ("failure hook", hook(instance).unwrap_or_default()),
        ("waits for", wait(instance).unwrap_or_default()),
        ("begun", when(instance.created_at)),
        ("changed", when(instance.updated_at)),
        (due, instance.due_at.map(when).unwrap_or_default()),
        ("deadline", instance.deadline_at.map(when).unwrap_or_default()),
        ("input", shortened(&instance.input)),
        ("fault", instance.fault.as_deref().map(shortened).unwrap_or_default()),
        ("stranded", instance.stranded.as_deref().map(shortened).unwrap_or_default()),
    ])?;
    let mut table = Table::new(["step", "status", "output", "history"]).keyed();
    for step in &instance.steps {
        let made = step.made.as_deref().map(shortened).unwrap_or_default();
        table.row([step_label(step), status(instance, step), made, history(step)]);
    }
    output.line("")?;
    output.table(&table, "its steps cannot be read")
}

fn hook(instance: &SagaInstance) -> Option<String> {
    let hook = instance.on_failure.as_ref()?;
    let state = status(instance, hook);
    let state = trouble(&state, &hook.compensation).unwrap_or(state);
    Some(hook.note.iter().fold(state, |state, note| format!("{state}; note: {}", shortened(note))))
}

fn advise_on_resume(instance: &SagaInstance, store: &Store<'_>) {
    let resume = store.command(&format!("resume {}", quoted(&name(instance))));
    if would_resend(instance) {
        store.advise("a late reply ends the halt; if the command was dead-lettered, replay it");
        store.advise(format!("to send the command again under a new id: {resume}"));
    } else if instance.is_halted {
        store.advise(format!("nothing is undone; fix the cause, then run {resume}"));
    } else if awaits_condition(instance) {
        store.advise(format!("to check its condition again: {resume}"));
    }
    if is_halted_at_pivot(instance) {
        store.advise(rule_out_advice(instance, store));
    }
}

fn advise(instance: &SagaInstance, store: &Store<'_>) {
    advise_on_resume(instance, store);
    let is_overdue = instance.due_at.and_then(|due| due.elapsed().ok()) > Some(OVERDUE);
    if is_overdue {
        store.advise("the instance is overdue; check that a worker with these steps is running");
    }
    if instance.stranded.is_some() {
        store.advise(STRANDED_ADVICE);
    }
    let needs_ending = is_overdue || instance.stranded.is_some();
    if instance.is_cancellable && (needs_ending || instance.waits_until.is_some()) {
        store.advise(cancel_advice(instance, store));
    }
    if needs_ending {
        let abandon = format!("resolve {} --abandon --note TEXT", quoted(&name(instance)));
        store.advise(format!("to end it after a manual fix: {}", store.command(&abandon)));
    }
    let (SagaStatus::Unresolved, Some(step)) = (instance.status, decisive(instance)) else {
        return;
    };
    let resolve = format!("resolve {} --step {}", quoted(&name(instance)), quoted(&step.name));
    if step.compensation.begun > 0 {
        let retry = store.command(&format!("{resolve} --retry"));
        let what = if is_hook(instance, step) { "failure hook" } else { "compensation" };
        store.advise(format!("to retry the {what}: {retry}"));
    }
    let by_hand = store.command(&format!("{resolve} --note TEXT"));
    store.advise(format!("after a manual fix: {by_hand}"));
}

/// A step's retries and failures.
fn history(step: &SagaStep) -> String {
    let parts = [
        trouble("action", &step.attempts),
        step.is_in_doubt.then(|| "it may have taken effect".to_owned()),
        trouble("compensation", &step.compensation),
        step.note.as_deref().map(|note| format!("note: {}", shortened(note))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn trouble(part: &str, attempts: &StepAttempts) -> Option<String> {
    if attempts.failure.is_none() && attempts.crashed == 0 && !attempts.is_under_way {
        return None;
    }
    let mut text = part.to_owned();
    // A step can be cancelled before its first attempt.
    if attempts.begun > 0 {
        text += &format!(", {}", counted(attempts.begun.into(), "attempt"));
    }
    if attempts.crashed > 0 {
        text += &format!(", {} crashed", attempts.crashed);
    }
    if attempts.is_under_way {
        text += ", in progress";
    }
    if let Some(reason) = &attempts.failure {
        text += &format!(": {}", shortened(reason));
    }
    Some(text)
}
