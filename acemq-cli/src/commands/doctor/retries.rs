//! Delay queues that can lose messages over a broker restart.

use std::collections::BTreeSet;

use acemq::management::QueueDetails;

use super::{
    finding::{Finding, Status},
    settings::{SCHEDULE_DUE, delay_target, is_at_least_once},
};

const ADVICE: &str = "quorum delay queues are the default: upgrade the services, remove \
                      `wait_in_classic_queues()`, and run `acemq topology apply` if they may not \
                      declare queues. Delete the old delay queues once they are empty and unused";

/// Leaves out the empty delay queues that quorum delay queues have replaced.
pub(super) fn without_leftovers(queues: &[QueueDetails]) -> Vec<&QueueDetails> {
    let replaced: BTreeSet<_> =
        queues.iter().filter(|queue| is_at_least_once(queue)).filter_map(delay_target).collect();
    let is_leftover = |queue: &QueueDetails| {
        queue.messages_ready == Some(0)
            && !is_at_least_once(queue)
            && delay_target(queue).is_some_and(|target| replaced.contains(target))
    };
    queues.iter().filter(|queue| !is_leftover(queue)).collect()
}

/// Warns for each quorum queue, and for the scheduler, if its delay queues are at-most-once.
pub(super) fn check(queues: &[&QueueDetails]) -> Vec<Finding> {
    let targets: BTreeSet<_> = queues
        .iter()
        .filter(|queue| !is_at_least_once(queue))
        .filter_map(|queue| delay_target(queue))
        .collect();
    let warning = |QueueDetails { name, .. }: &QueueDetails| {
        let text = format!(
            "{name} has classic or at-most-once delay queues: messages that come due while the \
             broker is down can be lost"
        );
        Status::Warning.of("retries", text).about(name).advise(ADVICE)
    };
    queues
        .iter()
        .copied()
        .filter(|queue| queue.kind == "quorum" || queue.name == SCHEDULE_DUE)
        .filter(|queue| targets.contains(queue.name.as_str()))
        .map(warning)
        .collect()
}
