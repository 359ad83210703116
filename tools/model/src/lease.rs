//! An abstraction of fencing tokens and lease deadlines.

/// The token and the deadline in a row.
///
/// Every claim has a new token, so all that matters is which task still knows it. A deadline is
/// only ever compared with the database's clock, so all that matters is which is ahead. That makes
/// the states finite without a bound on claims, crashes or time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    /// `None` if there is no token, or no task knows it any more.
    pub(crate) holder: Option<u8>,
    pub(crate) expired: bool,
}

impl Lease {
    /// A future deadline without a token: a retry delay, or the retention of a confirmation.
    pub(crate) const UNHELD: Self = Self { holder: None, expired: false };

    pub(crate) fn of(task: u8) -> Self {
        Self { holder: Some(task), expired: false }
    }

    pub(crate) fn has_token_of(self, task: u8) -> bool {
        self.holder == Some(task)
    }

    /// The task has ended. Its successor with the same number gets a new token.
    pub(crate) fn orphan(&mut self, task: u8) {
        self.holder.take_if(|holder| *holder == task);
    }
}

/// A task's true lease status, as a history variable. Only properties read it, never the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Tenure {
    /// It has no claim.
    #[default]
    None,
    /// It holds an unexpired lease.
    Held,
    /// Its lease has ended, and no task has claimed since.
    Lapsed,
    /// Its lease has ended, and another task has claimed since.
    Superseded,
}

/// How many tasks race for one row: one that was superseded, its successor, and one that would
/// profit if the first harmed the second.
pub(crate) const TASKS: u8 = 3;

/// The tenure of every task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tenures([Tenure; TASKS as usize]);

impl Tenures {
    pub(crate) fn of(self, task: u8) -> Tenure {
        self.0[usize::from(task)]
    }

    pub(crate) fn set(&mut self, task: u8, tenure: Tenure) {
        self.0[usize::from(task)] = tenure;
    }

    /// Records a granted claim. Other holders keep theirs, so that a property can detect two
    /// holders.
    pub(crate) fn grant(&mut self, task: u8) {
        self.replace(Tenure::Lapsed, Tenure::Superseded);
        self.set(task, Tenure::Held);
    }

    /// Moves the database's clock past the deadline, or back before it.
    pub(crate) fn move_clock(&mut self, lease: &mut Lease, expired: bool) {
        lease.expired = expired;
        if expired {
            self.replace(Tenure::Held, Tenure::Lapsed);
        } else if let Some(holder) = lease.holder {
            self.set(holder, Tenure::Held);
        }
    }

    pub(crate) fn count(self, tenure: Tenure) -> usize {
        self.0.iter().filter(|one| **one == tenure).count()
    }

    fn replace(&mut self, from: Tenure, to: Tenure) {
        self.0 = self.0.map(|one| if one == from { to } else { one });
    }
}
