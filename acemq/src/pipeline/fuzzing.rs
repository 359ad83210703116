//! Routing slip invariants for the fuzz target.

use std::time::UNIX_EPOCH;

use super::{plan::Plan, slip::Slip};
use crate::{connection::Client, envelope::Envelope};

/// Checks that every hop leaves exactly one step fewer on the route.
pub(crate) fn follow(client: &Client, mut envelope: Envelope) {
    const HOPS: usize = 8;
    let plan = Plan::new(client.clone(), "orders".into(), vec!["a".into(), "b".into()], false);
    let mut before = None;
    for _ in 0..HOPS {
        let Ok(slip) = Slip::of(&envelope, &plan, Some(0)) else { return };
        let left = match &slip {
            Slip::Declared(route) => route.steps.len().saturating_sub(route.position),
            Slip::Itinerary(itinerary) => itinerary.steps().len(),
        };
        assert!(before.replace(left).is_none_or(|before| before == left + 1));
        assert_eq!(slip.next(&plan).is_some(), left > 1);
        slip.earlier_visits();
        if left <= 1 {
            return;
        }
        slip.advance(&mut envelope, UNIX_EPOCH);
    }
}
