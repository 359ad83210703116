//! Delay queues that can lose messages over a broker restart, or that keep messages that are due.

use std::{collections::BTreeSet, time::Duration};

use acemq::management::{Management, QueueDetails};

use super::{
    finding::{Finding, Status},
    settings::{SCHEDULE_DUE, delay_target, is_at_least_once},
};
use crate::output::counted;

/// Four of the broker's samples. A healthy delay queue holds a due message only for one confirm.
const UNRETURNED_FOR: Duration = Duration::from_secs(20);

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

/// Reports the due messages that a quorum delay queue has not returned. AMQP can neither count nor read them.
pub(crate) async fn unreturned(queue: &QueueDetails, management: &Management) -> Option<Finding> {
    // With this policy, the total also has the messages that the broker holds back after a read.
    let is_countable =
        is_at_least_once(queue) && !queue.effective_policy.contains_key("delayed-retry-type");
    let (name, target) = (&queue.name, delay_target(queue).filter(|_| is_countable)?);
    let visible = queue.messages_ready? + queue.messages_unacknowledged?;
    let due = queue.messages?.checked_sub(visible).filter(|due| *due > 0)?;
    let text = format!(
        "{name} holds {} that the broker has not returned to {target}",
        counted(due, "due message")
    );
    let finding = match management.keeps_dead_letters(name, UNRETURNED_FOR).await {
        Ok(true) => Status::Problem.of("retries", text).advise(
            "make room in that queue if it is full; otherwise restart the broker's nodes one at a \
             time, which loses no message",
        ),
        Ok(false) => Status::Unknown
            .of("retries", format!("{text} yet"))
            .advise("they may be on their way; check again in half a minute"),
        Err(error) => Status::Unknown.of("retries", format!("{text} yet: {error}")),
    };
    Some(finding.about(target).count(due))
}
