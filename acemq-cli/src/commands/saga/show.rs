//! `acemq saga show`: one instance, step by step.

use acemq::{SagaInstance, SagaStatus, SagaStep, SagaStore, StepAttempts};
use clap::Args;

use super::{
    InstanceArguments,
    cancel::cancel_advice,
    view::{
        InstanceView, OVERDUE, STRANDED_ADVICE, decisive, instance_status, name, shortened, status,
        wait,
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
        table.row([step.name.clone(), status(step), made, history(step)]);
    }
    output.line("")?;
    output.table(&table, "its steps cannot be read")
}

fn advise(instance: &SagaInstance, store: &Store<'_>) {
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
        store.advise(format!("to retry the compensation: {retry}"));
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
