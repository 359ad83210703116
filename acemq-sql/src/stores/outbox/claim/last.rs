//! The state that one claim leaves for the next.

use parking_lot::Mutex;

use super::choice::Destination;
use crate::stores::outbox::clock::ClockWatch;

#[derive(Debug, Default)]
pub(crate) struct LastClaim {
    /// Routing keys take turns: the next claim scans from after this one.
    pub(super) key: Mutex<Option<Destination>>,
    /// A continuation shares this token, by which it recognizes the relay's batches in flight.
    pub(super) token: Mutex<Option<String>>,
    pub(crate) clock: ClockWatch,
}
