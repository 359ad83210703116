//! Passes the connection of a dropped transaction from the handler back to the consumer.

use parking_lot::Mutex;

/// Shared by a handler's transaction and the consumer's hold.
pub(crate) struct Slot<C>(Mutex<State<C>>);

enum State<C> {
    /// The handler owns the transaction.
    Lent,
    Dropped(C),
    /// The consumer no longer waits for the connection.
    Closed,
}

impl<C> Slot<C> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State::Lent))
    }

    /// Keeps the connection for the consumer, or drops it if the consumer no longer waits.
    pub(crate) fn put(&self, connection: C) {
        let mut state = self.0.lock();
        if matches!(*state, State::Lent) {
            *state = State::Dropped(connection);
        }
    }

    /// Takes the connection of a dropped transaction. Returns `None` if it is still in use.
    pub(crate) fn close(&self) -> Option<C> {
        match std::mem::replace(&mut *self.0.lock(), State::Closed) {
            State::Dropped(connection) => Some(connection),
            State::Lent | State::Closed => None,
        }
    }
}
