//! The `outcome` of metrics and spans.

use crate::error::{Error, ErrorKind};

/// The result of one kind of operation.
pub(crate) trait Outcome: Copy {
    /// The label values.
    const NAMES: &'static [&'static str];

    /// The index in [`NAMES`](Self::NAMES).
    fn index(self) -> usize;

    /// Whether the span gets an error status. A retried delivery does not.
    fn is_error(self) -> bool;

    fn name(self) -> &'static str {
        Self::NAMES[self.index()]
    }
}

macro_rules! outcomes {
    ($(
        $(#[$doc:meta])*
        $outcome:ident {
            ok: [$($ok:ident = $ok_name:literal),*],
            errors: [$($error:ident = $error_name:literal),*],
        }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $outcome {
            $($ok,)*
            $($error,)*
        }

        impl Outcome for $outcome {
            const NAMES: &'static [&'static str] = &[$($ok_name,)* $($error_name,)*];

            fn index(self) -> usize {
                self as usize
            }

            fn is_error(self) -> bool {
                [$(Self::$error),*].contains(&self)
            }
        }
    )*};
}

outcomes! {
    /// The outcome of a publish.
    PublishOutcome {
        ok: [Confirmed = "confirmed", Published = "published"],
        errors: [Unroutable = "unroutable", Failed = "failed", Refused = "refused"],
    }

    /// The outcome of a request.
    RequestOutcome {
        ok: [Answered = "answered"],
        errors: [TimedOut = "timed_out", Failed = "failed"],
    }

    /// The outcome of a delivery.
    ConsumeOutcome {
        ok: [Acked = "acked", Retried = "retried", Snoozed = "snoozed", InProgress = "in_progress"],
        errors: [
            Rejected = "rejected", DeadLettered = "dead_lettered", Parked = "parked",
            Failed = "failed"
        ],
    }

    /// The outcome of relaying an outbox record.
    OutboxOutcome {
        ok: [Published = "published"],
        errors: [Failed = "failed"],
    }

    /// The outcome of a pipeline run.
    RunOutcome {
        ok: [Completed = "completed", EndedEarly = "ended_early"],
        errors: [],
    }
}

impl PublishOutcome {
    pub(crate) fn of(error: &Error) -> Self {
        match error.kind() {
            ErrorKind::Unroutable => Self::Unroutable,
            ErrorKind::Blocked if !error.may_have_been_published() => Self::Refused,
            _ => Self::Failed,
        }
    }
}
