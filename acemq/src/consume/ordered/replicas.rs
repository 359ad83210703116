//! What the count of replicas allows a partition's consumer to requeue.
//!
//! A delivery count does not say whether moves or a store outage have raised it. But a replica that
//! waits for its store stops counting, so an outage elsewhere shows as a replica that has left.
//! Replicas leave in a deploy too. Then the others keep working, which shows as a shrinking backlog.
//!
//! If no other partition has a backlog, nothing corrects a deploy that was taken for a general outage.
//! The replica then keeps its partitions until it is stopped or its store is back.

use std::collections::HashMap;

/// The replicas of a partitioned consumer, as one of them sees them.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    others: usize,
    /// Whether this replica has handled a message since the previous count, and waits for no store.
    is_working: bool,
    /// Whether a replica may have left since any was last seen to work.
    suspects_outage: bool,
    /// The ready messages of each partition, as last seen after that departure.
    backlogs: HashMap<usize, u64>,
}

impl Replicas {
    /// Records a count of the other replicas, which is `None` if it has failed.
    pub(super) fn update(&mut self, others: Option<usize>, is_working: bool) {
        let may_have_left = others.is_none_or(|others| others < self.others);
        self.suspects_outage = !is_working && (self.suspects_outage || may_have_left);
        self.others = others.unwrap_or(0);
        self.is_working = is_working;
        if may_have_left {
            self.backlogs.clear();
        }
    }

    pub(super) fn suspects_outage(&self) -> bool {
        self.suspects_outage
    }

    pub(super) fn record_backlog(&mut self, partition: usize, messages: u64) {
        if self.backlogs.insert(partition, messages).is_some_and(|before| messages < before) {
            self.suspects_outage = false;
        }
    }

    /// Includes this replica.
    pub(super) fn count(&self) -> usize {
        self.others + 1
    }

    /// The delivery count up to which a move may raise a message's.
    ///
    /// A deploy requeues a message once for each replica, and its partition then has to reach the last
    /// of them. A replica allows for that only in its first move of a partition, because the broker
    /// counts a replica twice while its former node is down.
    pub(super) fn move_limit(&self, is_first_move: bool) -> usize {
        match (self.is_working, is_first_move) {
            (true, true) => 2 * self.count(),
            (true, false) => self.count(),
            // Moves must not add to the requeues of a store outage.
            (false, _) => 1,
        }
    }

    /// The delivery count up to which a message may still be handed over.
    pub(super) fn handover_limit(&self) -> usize {
        if self.suspects_outage || self.others == 0 { 1 } else { 2 * self.count() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_that_shrinks_after_last_departure_allows_handovers() {
        let mut replicas = Replicas::default();
        let mut limit_after = |others, backlog| {
            replicas.update(Some(others), false);
            replicas.record_backlog(0, backlog);
            replicas.handover_limit()
        };
        assert_eq!(limit_after(3, 50), 8);
        assert_eq!(limit_after(2, 40), 1);
        assert_eq!(limit_after(2, 45), 1);
        assert_eq!(limit_after(2, 44), 6);
    }

    #[test]
    fn departure_limits_handovers_until_this_replica_works() {
        for departure in [Some(2), None] {
            let mut replicas = Replicas::default();
            let mut limits_after = |others, is_working| {
                replicas.update(others, is_working);
                (replicas.move_limit(true), replicas.handover_limit())
            };
            assert_eq!(limits_after(Some(3), false), (1, 8));
            assert_eq!(limits_after(departure, false), (1, 1));
            assert_eq!(limits_after(Some(3), false), (1, 1));
            assert_eq!(limits_after(Some(3), true), (8, 8));
        }
    }
}
