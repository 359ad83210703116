//! Decides an instance's state and its ways out, without I/O. `doctor`, `saga`, `trace` and the
//! console only render the result, so that their advice cannot differ.

use std::time::Duration;

use acemq::saga::{FailureCause, SagaInstance, SagaStatus, SagaStep, SagaStepStatus};

use super::way_out::{Pivot, WayOut};

/// An instance that has been due for this long has no worker, or too few.
pub(crate) const OVERDUE: Duration = Duration::from_secs(60);

/// Refines the stored status, in which an abandoned instance is compensated and a halted one is
/// running.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Running,
    AwaitsCondition,
    AwaitsReply,
    Halted(Halt),
    Compensating,
    Unresolved,
    Completed,
    Compensated,
    Abandoned,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halt {
    /// The step was refused or ran out of attempts, and is safe to run again.
    Failed,
    WaitTimedOut,
    /// The step's command got no reply in time.
    Unanswered,
    /// The step failed after one of its commands had got no reply in time.
    FailedInDoubt,
}

pub(crate) struct Diagnosis<'a> {
    pub(crate) phase: Phase,
    pub(crate) pivot: Pivot,
    /// For how long it has been due, if that is too long.
    pub(crate) overdue: Option<Duration>,
    /// Whether it stands still until someone acts.
    pub(crate) needs_operator: bool,
    /// What an operator should consider, the safest first.
    pub(crate) ways_out: Vec<WayOut<'a>>,
    pub(crate) can_resume: bool,
    pub(crate) can_abandon: bool,
}

impl Diagnosis<'_> {
    /// Whether it has halted at a command that may still take effect. Resuming it sends the command
    /// again under a new id.
    pub(crate) fn would_resend(&self) -> bool {
        self.ways_out.contains(&WayOut::Resend)
    }

    pub(crate) fn can_rule_out(&self) -> bool {
        self.ways_out.contains(&WayOut::RuleOutPivot)
    }
}

pub(crate) fn diagnose(instance: &SagaInstance) -> Diagnosis<'_> {
    let phase = phase(instance);
    let pivot = pivot(instance);
    let overdue = instance.due_at.and_then(|due| due.elapsed().ok()).filter(|late| *late > OVERDUE);
    let is_unfinished = !instance.status.is_over();
    let is_unreadable = instance.stranded.is_some() || instance.fault.is_some();
    let is_stranded = is_unreadable && (is_unfinished || phase == Phase::Unresolved);
    let is_stuck = instance.is_halted || is_stranded || overdue.is_some();
    let is_retrying = instance.retrying().is_some();
    let can_check = phase == Phase::AwaitsCondition && !instance.is_held;
    let can_retry = is_retrying && !instance.is_held;
    let can_abandon = is_unfinished && !instance.is_held && instance.fault.is_none();

    let mut ways_out = match phase {
        Phase::Halted(Halt::Failed) => vec![WayOut::Resume],
        Phase::Halted(Halt::WaitTimedOut) => vec![WayOut::CauseEvent],
        Phase::Halted(Halt::Unanswered) => vec![WayOut::FindReply, WayOut::Resend],
        Phase::Halted(Halt::FailedInDoubt) => vec![WayOut::CheckCommands, WayOut::Resend],
        Phase::Unresolved => resolutions(instance),
        _ => Vec::new(),
    };
    let others = [
        (WayOut::DeployReader, is_stranded),
        (WayOut::StartWorker, overdue.is_some()),
        (WayOut::AwaitRetry, is_retrying),
        (WayOut::RetryNow, can_retry),
        (WayOut::LetHalt, is_retrying && pivot != Pivot::NotReached),
        (WayOut::CheckAgain, can_check),
        (WayOut::Cancel, instance.is_cancellable && (is_stuck || instance.waits_until.is_some())),
        // Before a halt, an attempt could take effect after the operator has asked the other system.
        (WayOut::RuleOutPivot, instance.is_halted && pivot == Pivot::InDoubt),
        (WayOut::Abandon(pivot), is_stuck && can_abandon),
    ];
    ways_out.extend(others.into_iter().filter_map(|(way, applies)| applies.then_some(way)));
    Diagnosis {
        phase,
        pivot,
        overdue,
        needs_operator: is_stuck || phase == Phase::Unresolved,
        ways_out,
        can_resume: instance.is_halted || can_check || can_retry,
        can_abandon,
    }
}

fn phase(instance: &SagaInstance) -> Phase {
    match (instance.status, instance.current_step()) {
        _ if instance.is_abandoned => Phase::Abandoned,
        (_, Some(step)) if instance.is_halted => Phase::Halted(halt(instance, step)),
        (SagaStatus::Waiting, Some(step)) if step.is_wait => Phase::AwaitsCondition,
        (SagaStatus::Waiting, _) => Phase::AwaitsReply,
        (SagaStatus::Compensating, _) => Phase::Compensating,
        (SagaStatus::Unresolved, _) => Phase::Unresolved,
        (SagaStatus::Completed, _) => Phase::Completed,
        (SagaStatus::Compensated, _) => Phase::Compensated,
        _ => Phase::Running,
    }
}

fn halt(instance: &SagaInstance, step: &SagaStep) -> Halt {
    let has_command_in_doubt = step.is_in_doubt && !step.is_call && !step.is_wait;
    match instance.cause {
        Some(FailureCause::TimedOut) if step.is_wait => Halt::WaitTimedOut,
        Some(FailureCause::TimedOut) if has_command_in_doubt => Halt::Unanswered,
        _ if has_command_in_doubt => Halt::FailedInDoubt,
        _ => Halt::Failed,
    }
}

fn pivot(instance: &SagaInstance) -> Pivot {
    match instance.current_step() {
        _ if instance.is_past_pivot() => Pivot::Passed,
        Some(step) if step.is_pivot && !instance.is_cancellable => Pivot::InDoubt,
        _ => Pivot::NotReached,
    }
}

fn resolutions(instance: &SagaInstance) -> Vec<WayOut<'_>> {
    // A step keeps its status if a deploy has removed the compensation that had begun.
    let is_left_undone =
        |step: &&SagaStep| step.status == SagaStepStatus::Done && step.compensation.begun > 0;
    let mut ways_out = Vec::new();
    for step in instance.unresolved().chain(instance.steps.iter().filter(is_left_undone)) {
        if step.compensation.begun > 0 {
            ways_out.push(WayOut::Retry(&step.name));
        }
        ways_out.push(WayOut::Resolve(&step.name));
    }
    ways_out
}
