//! The failure planted in an order. It is derived from the id, so the checks can recompute it.

/// The reason with which poison is dead-lettered.
pub(crate) const POISON: &str = "planted poison";
const CUSTOMERS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OrderKind {
    Plain,
    /// The bank declines, and the saga is compensated.
    Declined,
    /// The biller does all its work and then fails permanently.
    Unbillable,
    /// The pipeline's first step fails permanently.
    Unpickable,
    /// Its posting is followed by an undecodable one.
    Garbled,
    /// Its first attempt fails at most handlers, and at the inspector it hangs.
    Flaky,
    /// It crashes the inspector.
    Lethal,
    /// Its booking takes effect but keeps failing, until the order is cancelled.
    Unbookable,
    /// It is never approved, and is cancelled.
    Abandoned,
    /// Its cancellation races with the pivot of its saga.
    Regretted,
}

impl OrderKind {
    pub(crate) fn of(order: &str) -> Self {
        match serial(order) % 12 {
            2 | 8 => Self::Declined,
            3 => Self::Unbillable,
            4 => Self::Unpickable,
            5 => Self::Garbled,
            6 => Self::Flaky,
            7 if serial(order) % 240 == 7 => Self::Lethal,
            9 => Self::Unbookable,
            10 => Self::Abandoned,
            11 => Self::Regretted,
            _ => Self::Plain,
        }
    }

    pub(crate) fn is_approved(self) -> bool {
        self != Self::Abandoned
    }

    /// The review of the others times out.
    pub(crate) fn is_reviewed(self) -> bool {
        matches!(self, Self::Plain | Self::Regretted)
    }

    pub(crate) fn is_cancelled(self) -> bool {
        matches!(self, Self::Unbookable | Self::Abandoned | Self::Regretted)
    }
}

/// The failure planted in an order's saga from its pivot on, in addition to its [`OrderKind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Plain,
    /// The first capture takes effect but is not answered. The next succeeds.
    AnswerLost,
    /// The first capture fails without an effect, and the next is ruled out.
    RuledOut,
    /// The capture fails with a fatal error. The saga halts only if a fault has hit an earlier attempt.
    Refused,
    /// The first capture takes effect but is not answered, and the next fails with a fatal error.
    LockedOut,
    /// The step after the capture fails with a fatal error.
    NoInvoice,
}

impl Ending {
    pub(crate) fn of(order: &str) -> Self {
        match serial(order) % 24 {
            4 => Self::RuledOut,
            5 => Self::Refused,
            // The last two are regretted, so that some cancellations find the pivot in doubt.
            6 | 11 | 23 => Self::AnswerLost,
            7 => Self::LockedOut,
            12 => Self::NoInvoice,
            _ => Self::Plain,
        }
    }
}

pub(crate) fn customer(order: &str) -> String {
    format!("customer-{}", serial(order) % CUSTOMERS)
}

/// Returns the id of an order's undecodable posting.
pub(crate) fn garbled(order: &str) -> String {
    format!("{order}:garbled")
}

/// Returns the order's sequence number within its writer.
fn serial(order: &str) -> u32 {
    order.rsplit('-').next().and_then(|digits| digits.parse().ok()).unwrap_or_default()
}
