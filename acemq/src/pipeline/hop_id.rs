//! Derived message ids for pipeline hops.

use sha2::{Digest as _, Sha256};
use uuid::Builder;

use super::slip::NextStop;
use crate::util::SmallString;

/// The id of the message that the step on `queue` forwards, as a version 8 UUID.
///
/// It does not depend on the attempt, time or body, so a hop that is repeated after a crash is
/// recognised as a duplicate. Changing the formula would break that during a rolling upgrade.
pub(super) fn derive(
    handled: &str,
    queue: &str,
    position: usize,
    next: NextStop<'_>,
) -> SmallString {
    let mut hash = Sha256::new();
    for part in [handled, queue, &position.to_string(), next.exchange, next.routing_key] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash.finalize()[..16]);
    Builder::from_custom_bytes(bytes).into_uuid().to_string().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hop_id_derivation_is_stable() {
        // Computed with Python's hashlib.
        let next = NextStop { exchange: "orders", routing_key: "ship", name: "" };
        assert_eq!(derive("m-1", "orders.pack", 0, next), "6d702518-1236-8b13-8bea-3757a79f004e");
    }
}
