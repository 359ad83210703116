//! The policy that `doctor` suggests for an ordered queue.
//!
//! Only one policy applies to a queue, so the suggested one repeats the current settings, at
//! priority 1000.
//!
//! The library leaves out the argument that ends the wait for disconnected consumers if a queue's
//! name is over 64 bytes long and not ASCII, so such a queue needs the policy too.

use acemq::management::QueueDetails;

use super::finding::Finding;
use crate::output::header_value;

/// How long a quorum queue waits for a consumer whose node is lost, from RabbitMQ 4.3.
pub(super) const DISCONNECTED_TIMEOUT: &str = "consumer-disconnected-timeout";
const PRIORITY: &str = "1000";

/// What a policy has to correct. Only a queue's policy with the highest priority applies, so each
/// suggestion has all corrections, and the settings that apply now.
pub(super) struct Policy<'a> {
    pub(super) queue: &'a QueueDetails,
    pub(super) vhost: &'a str,
    pub(super) delivery_limit: Option<i64>,
    pub(super) awaits_lost_node: bool,
}

impl Policy<'_> {
    /// Adds the command, and advice that begins with `goal`.
    pub(super) fn suggest(&self, finding: Finding, goal: &str, setting: &str) -> Finding {
        let mut advice = format!("{goal} with this policy");
        if let Some(policy) = &self.queue.policy {
            advice += &format!(", which repeats the settings of \"{policy}\" and must outrank it");
        }
        if let Some(policy) = &self.queue.operator_policy {
            advice += &format!("; a {setting} in operator policy \"{policy}\" must be removed too");
        }
        let name = format!("ordered-{}", self.queue.name);
        let pattern = pattern_of(&self.queue.name);
        let definition = self.definition();
        let arguments = [
            "-p",
            self.vhost,
            "--apply-to",
            "queues",
            "--priority",
            PRIORITY,
            &name,
            &pattern,
            &definition,
        ];
        finding.advise(advice).command("rabbitmqctl set_policy", &arguments)
    }

    fn definition(&self) -> String {
        let mut definition = self.queue.effective_policy.clone();
        if self.delivery_limit.is_some() {
            // RabbitMQ 3 does not read -1 as unlimited.
            definition.insert("delivery-limit".to_owned(), i32::MAX.into());
        }
        if self.awaits_lost_node {
            definition.insert(DISCONNECTED_TIMEOUT.to_owned(), 0.into());
        }
        header_value(&definition.into()).to_string()
    }
}

/// A regular expression for exactly this name. A suggested command shows `…` for a word with a
/// backslash, so brackets are used where they work.
fn pattern_of(name: &str) -> String {
    let escaped = name.chars().map(|c| match c {
        '^' | '\\' => format!("\\{c}"),
        _ if ".$*+?()[]{}|".contains(c) => format!("[{c}]"),
        _ => c.to_string(),
    });
    format!("^{}$", String::from_iter(escaped))
}
