//! What an operator can do about an instance: the advice, and the command that follows it.

/// How far an instance is from its pivot, which decides whether anything may be undone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pivot {
    /// Also for a saga without a pivot, and for a pivot that took no effect.
    NotReached,
    InDoubt,
    Passed,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WayOut<'a> {
    Resume,
    CauseEvent,
    FindReply,
    CheckCommands,
    Resend,
    DeployReader,
    StartWorker,
    AwaitRetry,
    RetryNow,
    LetHalt,
    CheckAgain,
    Cancel,
    RuleOutPivot,
    Abandon(Pivot),
    /// Runs the named step's compensation, or the failure hook, again.
    Retry(&'a str),
    Resolve(&'a str),
}

/// A command that takes the instance as its operand.
pub(crate) enum Command<'a> {
    Trace,
    /// A subcommand of `acemq saga` and its flags.
    Saga(&'static str, Vec<&'a str>),
}

impl<'a> WayOut<'a> {
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::Resume => "nothing is undone; fix the cause, then resume",
            Self::CauseEvent => "bring about the event that the step waits for, then resume",
            Self::FindReply => {
                "a late reply ends the halt, so trace the command and its reply, and replay the \
                 dead letters"
            }
            Self::CheckCommands => {
                "the step failed after a timeout, so no further reply may come; trace its commands, \
                 and ask their receiver whether one took effect"
            }
            Self::Resend => {
                "if the command is lost for good, or was refused for a cause that is now fixed, \
                 send it again under a new id"
            }
            Self::DeployReader => {
                "deploy a release that can read the stored values, for example with \
                 `#[serde(default)]` on a new field; its workers resume within a minute"
            }
            Self::StartWorker => {
                "work is overdue; check that a worker with these steps is running, and keeps up"
            }
            Self::AwaitRetry => "fix the cause; workers retry for as long as attempts are left",
            Self::RetryNow => "once the cause is fixed, you can skip the rest of the delay",
            Self::LetHalt => {
                "if the step can never succeed, deploy a release in which it returns a fatal error \
                 or has a `retry` limit, so that the instance halts"
            }
            Self::CheckAgain => "if the service did not notify, check the condition again",
            Self::Cancel => "to have a worker undo it, cancel it",
            Self::RuleOutPivot => {
                "if you have verified that the pivot took no effect, and never will, rule it out"
            }
            Self::Abandon(Pivot::NotReached) => {
                "if no worker can continue it, undo what is left yourself, then abandon it"
            }
            Self::Abandon(Pivot::InDoubt) => {
                "if the pivot did happen but its step can never succeed, do the later steps \
                 yourself, then abandon the instance"
            }
            Self::Abandon(Pivot::Passed) => {
                "if it can never continue, do its remaining steps yourself, then abandon it"
            }
            Self::Retry(_) => "fix the cause, then retry",
            Self::Resolve(_) => "after a manual fix, mark it as resolved",
        }
    }

    /// `None` if the remedy lies outside the CLI.
    pub(crate) fn command(self) -> Option<Command<'a>> {
        Some(match self {
            Self::DeployReader | Self::StartWorker | Self::AwaitRetry | Self::LetHalt => {
                return None;
            }
            Self::FindReply | Self::CheckCommands => Command::Trace,
            Self::Resume | Self::CauseEvent | Self::Resend | Self::RetryNow | Self::CheckAgain => {
                Command::Saga("resume", Vec::new())
            }
            Self::Cancel => Command::Saga("cancel", vec!["--reason", "TEXT"]),
            Self::RuleOutPivot => {
                Command::Saga("cancel", vec!["--pivot-did-not-happen", "--reason", "TEXT"])
            }
            Self::Abandon(_) => Command::Saga("resolve", vec!["--abandon", "--note", "TEXT"]),
            Self::Retry(step) => Command::Saga("resolve", vec!["--retry", "--step", step]),
            Self::Resolve(step) => Command::Saga("resolve", vec!["--step", step, "--note", "TEXT"]),
        })
    }
}
