//! Quorum queues that drop a message at their delivery limit, because they have no dead-letter
//! exchange. `policies` reports the limit of a `.dlq` or `.parked` queue.

use acemq::management::QueueDetails;

use super::{
    finding::{Finding, Status, some_of},
    settings::{delivery_limit, value},
};
use crate::commands::dlq::home_of;

const CHECK: &str = "delivery limit";
const ADVICE: &str = "give it a dead-letter exchange with a policy, or recreate it with \
                      `dead_letters()` once it is empty";

pub(super) fn check(queues: &[&QueueDetails], version: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut unknown = Vec::new();
    for queue @ QueueDetails { name, .. } in queues {
        let has_exchange = value(queue, "dead-letter-exchange").is_some();
        if queue.kind != "quorum" || has_exchange || home_of(name).is_some() {
            continue;
        }
        // Policy definitions come with the statistics, as does the consumer count.
        if queue.consumers.is_none() && queue.effective_policy.is_empty() {
            unknown.push(name.as_str());
        } else if let Some(limit) = delivery_limit(queue, version) {
            let text = format!(
                "{name} has delivery-limit={limit} and no dead-letter exchange, so the broker drops \
                 a message that is redelivered more often"
            );
            findings.push(Status::Warning.of(CHECK, text).about(name).advise(ADVICE));
        }
    }
    if !unknown.is_empty() {
        let text = format!("policies are not reported for {}", some_of(&unknown));
        findings.push(Status::Unknown.of(CHECK, text));
    }
    findings
}
