//! Checks that the queues of a cluster survive the loss of a node.

use std::collections::{BTreeMap, BTreeSet};

use acemq::management::{Management, QueueDetails};

use super::finding::{Finding, Status, some_of};
use crate::commands::dlq::DEAD_LETTERS;

/// Listing nodes needs the `monitoring` tag. Without it, only a replicated queue shows the cluster.
pub(super) async fn is_cluster(queues: &[QueueDetails], management: Option<&Management>) -> bool {
    if queues.iter().filter_map(|queue| queue.members.as_ref()).any(|members| members.len() > 1) {
        return true;
    }
    let Some(management) = management else { return false };
    management.nodes().await.is_ok_and(|nodes| nodes.len() > 1)
}

/// One warning for each node on which members of quorum queues do not run.
pub(super) fn offline_members(queues: &[&QueueDetails]) -> Vec<Finding> {
    let mut by_node = BTreeMap::<_, Vec<_>>::new();
    for queue in queues.iter().filter(|queue| queue.kind == "quorum") {
        let Some(online) = &queue.online else { continue };
        for node in queue.members.iter().flatten().filter(|node| !online.contains(node)) {
            by_node.entry(node.as_str()).or_default().push(queue.name.as_str());
        }
    }
    let advice = "stop no other node; if this one is in service and reaches its peers, restart it \
                  to start the members of queues that were declared during a split";
    let warning = |(node, names): (&str, Vec<&str>)| {
        let text = format!("offline on {node}: {}", some_of(&names));
        Status::Warning.of("members", text).about(node).count(names.len() as u64).advise(advice)
    };
    by_node.into_iter().map(warning).collect()
}

/// Warns about classic dead-letter queues of quorum queues, unless RabbitMQ 3 mirrors them.
pub(super) fn unreplicated(queues: &[&QueueDetails]) -> Option<Finding> {
    let of_quorum_queues: BTreeSet<_> = (queues.iter().filter(|queue| queue.kind == "quorum"))
        .map(|queue| format!("{}{DEAD_LETTERS}", queue.name))
        .collect();
    let names: Vec<_> = (queues.iter())
        .filter(|queue| queue.kind == "classic" && !queue.effective_policy.contains_key("ha-mode"))
        .map(|queue| queue.name.as_str())
        .filter(|name| of_quorum_queues.contains(*name))
        .collect();
    let advice = "while its node is down, failed messages stay in their queue and are handled \
                  again; once it is empty, delete it and declare `Queue::quorum_dead_letters()`";
    (!names.is_empty()).then(|| {
        let text = format!("not replicated in this cluster: {}", some_of(&names));
        Status::Warning.of("dead letters", text).advise(advice)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{QueueDetails, offline_members, unreplicated};

    #[test]
    fn member_is_offline_only_if_the_online_ones_are_reported() {
        let message = |online| {
            let queue = json!({
                "name": "orders", "type": "quorum", "durable": true, "auto_delete": false,
                "members": ["a", "b", "c"], "online": online,
            });
            json!(offline_members(&[&from_value(queue).unwrap()]))[0]["message"].clone()
        };
        assert_eq!(message(json!(["c", "b"])), "offline on a: orders");
        for online in [json!(["c", "a", "b"]), json!(null), json!("")] {
            assert!(message(online).is_null());
        }
    }

    #[test]
    fn only_classic_dlq_of_quorum_queue_is_unreplicated() {
        let message = |kind, dlq_kind, policy| {
            let [queue, dlq] = [("orders", kind), ("orders.dlq", dlq_kind)].map(|(name, kind)| {
                let queue = json!({
                    "name": name, "type": kind, "durable": true, "auto_delete": false,
                    "effective_policy_definition": policy,
                });
                from_value::<QueueDetails>(queue).unwrap()
            });
            json!(unreplicated(&[&queue, &dlq]))["message"].clone()
        };
        let warning = "not replicated in this cluster: orders.dlq";
        assert_eq!(message("quorum", "classic", json!({})), warning);
        assert!(message("quorum", "classic", json!({ "ha-mode": "all" })).is_null());
        assert!(message("quorum", "quorum", json!({})).is_null());
        assert!(message("classic", "classic", json!({})).is_null());
    }
}
