//! The counters of durable saga instances and steps that have ended.

use metrics::Key;

use super::{
    names::{SAGA_ENDED_TOTAL, SAGA_STEP_TOTAL},
    recorder::{self, label},
};

pub(crate) fn add(saga: &str, outcome: &str, cause: &str, amount: u64) {
    let labels = vec![label("saga", saga), label("outcome", outcome), label("cause", cause)];
    recorder::add(&Key::from_parts(SAGA_ENDED_TOTAL, labels), amount);
}

pub(crate) fn add_step(saga: &str, step: &str, outcome: &str, amount: u64) {
    let labels = vec![label("saga", saga), label("step", step), label("outcome", outcome)];
    recorder::add(&Key::from_parts(SAGA_STEP_TOTAL, labels), amount);
}
