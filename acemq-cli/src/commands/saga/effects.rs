//! What an operator's change would do to an instance, for the previews of the CLI and the console.

use acemq::{SagaInstance, SagaStatus, SagaStep, SagaStepStatus};

/// Why a resume needs confirmation if [`would_resend`].
pub(crate) const RESEND_WARNING: &str = "the first command may still take effect, and an inbox \
    does not recognize the second as a duplicate; if the first was dead-lettered, replay it \
    instead, because its reply ends the halt";

/// Why the store refuses to abandon an unfinished instance.
pub(crate) const STILL_RUNNING: &str =
    "a worker is running the instance, or a call that its cancellation interrupted may still run";

/// Whether an instance has halted at a message step whose command may still take effect. Resuming it
/// sends the command again under a new id.
pub(crate) fn would_resend(instance: &SagaInstance) -> bool {
    instance.is_halted
        && instance.current_step().is_some_and(|step| step.is_in_doubt && !step.is_call)
}

/// Whether an instance waits for a condition, which a resume checks again.
pub(crate) fn awaits_condition(instance: &SagaInstance) -> bool {
    // A message step has made an attempt, and a wait has not.
    instance.status == SagaStatus::Waiting
        && instance.current_step().is_some_and(|step| step.attempts.begun == 0)
}

/// Whether an operator can declare that the pivot did not happen.
pub(crate) fn is_halted_at_pivot(instance: &SagaInstance) -> bool {
    instance.is_halted && instance.current_step().is_some_and(|step| step.is_pivot)
}

/// Why the pivot rules out a cancellation, if it does.
pub(crate) fn pivot_obstacle(instance: &SagaInstance) -> Option<String> {
    let pivot = instance.steps.iter().find(|step| step.is_pivot)?;
    let current = instance.current_step().filter(|_| !instance.is_cancellable)?;
    let name = &pivot.name;
    if instance.is_past_pivot() {
        Some(format!("step {name} is its pivot, which has succeeded and cannot be undone"))
    } else if current.is_pivot {
        Some(format!("step {name} is its pivot, which may have happened and cannot be undone"))
    } else {
        None
    }
}

/// What follows a cancellation, as labelled values. The table does not say which steps have a
/// compensation, so this names every step that may have an effect.
pub(crate) fn of_cancel(instance: &SagaInstance) -> Vec<(&'static str, String)> {
    let may_have_effect = |step: &&SagaStep| {
        let is_sent = step.status == SagaStepStatus::Waiting && step.attempts.begun > 0;
        !step.is_pivot && (step.status == SagaStepStatus::Done || step.is_in_doubt || is_sent)
    };
    let undone = instance.steps.iter().rev().filter(may_have_effect);
    let undone = Vec::from_iter(undone.map(|step| step.name.as_str()));
    let undone = if undone.is_empty() { "none".to_owned() } else { undone.join(", ") };
    let mut effects = Vec::new();
    effects.extend(instance.current_step().map(|step| ("current step", step.name.clone())));
    effects.extend(instance.on_failure.as_ref().map(|_| ("failure hook", "runs first".to_owned())));
    effects.push(("steps to undo", undone));
    effects
}

/// The warning that abandoning an instance skips its failure hook.
pub(crate) fn skipped_hook(instance: &SagaInstance) -> Option<&'static str> {
    let hook = instance.on_failure.as_ref().filter(|hook| hook.status != SagaStepStatus::Done);
    hook.map(
        |_| "its failure hook is skipped, so the application is not told; do its work yourself",
    )
}
