//! The order in which a relay publishes at present.
//!
//! A relay whose order is not set publishes a record with an ordering key only from an ordered claim,
//! under the leader lock. Its replicas need not switch together: a record that a relaxed replica holds
//! blocks its key in the leader's claims, until that replica releases it or its lease expires.

use crate::{
    error::{Error, ErrorKind},
    outbox::order::RelayOrder,
    util::sync::Mutex,
};

/// The log target of warnings about order, which the CLI shows by default.
pub(super) const ORDER_LOG: &str = "acemq::outbox::relay::order";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The user has set the order, and it never changes.
    Set(RelayOrder),
    /// No claim has returned a record with an ordering key yet.
    NoKeysYet,
    ByKey,
    /// The store cannot keep order, so records with an ordering key fail.
    RefusingKeys,
}

impl Mode {
    pub(super) fn order(self) -> RelayOrder {
        match self {
            Self::Set(order) => order,
            Self::ByKey => RelayOrder::PerOrderingKey,
            Self::NoKeysYet | Self::RefusingKeys => RelayOrder::Relaxed,
        }
    }
}

/// The mode that a relay's task shares with its drains. It never returns to an earlier one.
pub(super) struct CurrentMode(Mutex<Mode>);

impl CurrentMode {
    pub(super) fn new(order: Option<RelayOrder>) -> Self {
        Self(Mutex::new(order.map_or(Mode::NoKeysYet, Mode::Set)))
    }

    pub(super) fn get(&self) -> Mode {
        *self.0.lock()
    }

    /// Notes that a relaxed claim has returned a record with an ordering key. Returns the new mode.
    pub(super) fn on_key(&self) -> Mode {
        if self.advance(Mode::NoKeysYet, Mode::ByKey) {
            tracing::info!("outbox records have ordering keys; this relay now keeps them in order");
        }
        self.get()
    }

    /// Notes an error of the leader lock or of an ordered claim.
    pub(super) fn on_error(&self, error: &Error) {
        if error.kind() == ErrorKind::Unsupported && self.advance(Mode::ByKey, Mode::RefusingKeys) {
            tracing::warn!(target: ORDER_LOG, %error, "outbox records with an ordering key will fail");
        }
    }

    /// Whether `error` only says that a pass in mode `before` tried an order that the store lacks.
    pub(super) fn has_fallen_back(&self, before: Mode, error: &Error) -> bool {
        error.kind() == ErrorKind::Unsupported && self.get() != before
    }

    fn advance(&self, from: Mode, to: Mode) -> bool {
        let mut mode = self.0.lock();
        let is_due = *mode == from;
        if is_due {
            *mode = to;
        }
        is_due
    }
}
