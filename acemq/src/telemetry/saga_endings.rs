//! The counter of durable saga instances that have ended.

use metrics::Key;

use super::{
    names::SAGA_ENDED_TOTAL,
    recorder::{self, label},
};

pub(crate) fn add(saga: &str, outcome: &str, cause: &str, amount: u64) {
    let labels = vec![label("saga", saga), label("outcome", outcome), label("cause", cause)];
    recorder::add(&Key::from_parts(SAGA_ENDED_TOTAL, labels), amount);
}
