//! The row of one idempotency key, and the statements of `acemq-sql/src/sql/idempotency.rs`.

use crate::lease::Lease;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    #[default]
    Absent,
    Claimed(Lease),
    Confirmed(Lease),
}

impl Key {
    /// `INSERT … ON CONFLICT DO NOTHING`
    pub(crate) fn insert(&mut self, task: u8) -> bool {
        self.set_if(*self == Self::Absent, Self::Claimed(Lease::of(task)))
    }

    /// `UPDATE … WHERE expires_at <= now`
    pub(crate) fn take_over(&mut self, task: u8) -> bool {
        self.set_if(self.is_expired(), Self::Claimed(Lease::of(task)))
    }

    /// `UPDATE … WHERE claimed_by = token AND state = 'CLAIMED'`
    pub(crate) fn renew(&mut self, task: u8) -> bool {
        self.set_if(self.is_claimed_by(task), Self::Claimed(Lease::of(task)))
    }

    /// `DELETE … WHERE claimed_by = token AND state = 'CLAIMED'`
    pub(crate) fn release(&mut self, task: u8) -> bool {
        self.set_if(self.is_claimed_by(task), Self::Absent)
    }

    /// `INSERT … ON CONFLICT DO UPDATE`, regardless of the holder.
    pub(crate) fn confirm(&mut self) {
        *self = Self::Confirmed(Lease::UNHELD);
    }

    /// `DELETE … WHERE expires_at <= now`
    pub(crate) fn purge(&mut self) -> bool {
        self.set_if(self.is_expired(), Self::Absent)
    }

    pub(crate) fn is_expired(self) -> bool {
        matches!(self, Self::Claimed(lease) | Self::Confirmed(lease) if lease.expired)
    }

    pub(crate) fn is_claimed_by(self, task: u8) -> bool {
        matches!(self, Self::Claimed(lease) if lease.has_token_of(task))
    }

    pub(crate) fn lease(&mut self) -> Option<&mut Lease> {
        match self {
            Self::Absent => None,
            Self::Claimed(lease) | Self::Confirmed(lease) => Some(lease),
        }
    }

    pub(crate) fn orphan(&mut self, task: u8) {
        if let Some(lease) = self.lease() {
            lease.orphan(task);
        }
    }

    fn set_if(&mut self, condition: bool, row: Self) -> bool {
        if condition {
            *self = row;
        }
        condition
    }
}
