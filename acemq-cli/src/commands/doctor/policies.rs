//! Policies and arguments that undo a guarantee of a delay, schedule, `.dlq` or `.parked` queue.
//!
//! A policy is a problem if it sets `expires`, a `message-ttl` or a length limit that drops
//! messages. On a delay queue, a TTL matters only if it is shorter than the delay. A quorum delay
//! queue also needs the `overflow` `reject-publish`.
//!
//! The same limits are only warnings as queue arguments, because those were chosen for this queue.
//! A length limit that rejects, a delivery limit on a quorum dead-letter queue, and the broker's
//! delayed retry on a delay queue are warnings too. The result is unknown if statistics are
//! disabled, or the queue is only seconds old.

use acemq::{HeaderValue, management::QueueDetails, topology::names::delay_of};

use super::{
    finding::{Finding, Status, some_of},
    settings::{
        SCHEDULE_DUE, argument, delay_target, delivery_limit, is_at_least_once, rejects_overflow,
        value,
    },
};
use crate::{commands::dlq::home_of, output::counted};

const CHECK: &str = "policies";

/// A harmful setting of one queue.
struct Hazard {
    status: Status,
    setting: &'static str,
    text: String,
}

pub(super) fn check(queues: &[&QueueDetails], version: &str) -> Vec<Finding> {
    let is_ours = |queue: &&QueueDetails| {
        home_of(&queue.name).or_else(|| delay_target(queue)).is_some() || queue.name == SCHEDULE_DUE
    };
    let mut findings = Vec::new();
    let mut unknown = Vec::new();
    let mut checked = 0;
    // An exclusive queue vanishes with its connection, so it has no guarantee to lose.
    for queue in queues.iter().copied().filter(is_ours).filter(|queue| !queue.exclusive) {
        // Policy definitions come with the statistics, as does the consumer count.
        if queue.consumers.is_none() && queue.effective_policy.is_empty() {
            unknown.push(queue.name.as_str());
        } else {
            checked += 1;
            findings.extend(report(queue, &hazards(queue, version)));
        }
    }
    if !unknown.is_empty() {
        let text = format!("not reported for {}", some_of(&unknown));
        let finding = Status::Unknown
            .of(CHECK, text)
            .advise("retry in a few seconds; if management statistics are disabled, check manually")
            .command("rabbitmqctl list_queues name effective_policy_definition", &[]);
        findings.push(finding);
    }
    if findings.is_empty() {
        let text = format!("no harmful settings on {}", counted(checked, "queue"));
        findings.push(Status::Ok.of(CHECK, text));
    }
    findings
}

fn hazards(queue: &QueueDetails, version: &str) -> Vec<Hazard> {
    // The lower value applies. An argument was chosen for this very queue, so it is only a warning.
    let limit = |setting, worst: Status, effect: &str| {
        let own = argument(queue, setting).and_then(|value| value.as_i64());
        let policy = queue.effective_policy.get(setting).and_then(|value| value.as_i64());
        let value = own.into_iter().chain(policy).min()?;
        let status = if own == Some(value) { Status::Warning } else { worst };
        Some(Hazard { status, setting, text: format!("{setting}={value} {effect}") })
    };
    let target = delay_target(queue);
    let mut found =
        Vec::from_iter(limit("expires", Status::Problem, "deletes the queue with its messages"));
    found.extend(match target {
        None => limit("message-ttl", Status::Problem, "expires messages"),
        // A delay queue's own TTL is the delay itself.
        Some(_) => limit("message-ttl", Status::Problem, "shortens the delay")
            .filter(|hazard| hazard.status == Status::Problem),
    });
    let rejects = rejects_overflow(queue);
    let (status, effect) = match (rejects, target) {
        (true, _) => (Status::Warning, "rejects new messages when the queue is full"),
        (false, Some(_)) => (Status::Problem, "releases messages early when the queue is full"),
        (false, None) => (Status::Problem, "drops the oldest messages when the queue is full"),
    };
    for setting in ["max-length", "max-length-bytes"] {
        found.extend(limit(setting, status, effect));
    }
    if target.is_some() && is_at_least_once(queue) && !rejects {
        let text =
            "overflow is not reject-publish, so a broker restart can lose messages".to_owned();
        found.push(Hazard { status: Status::Problem, setting: "overflow", text });
    }
    let setting = "delayed-retry-type";
    if let Some(kind) = value(queue, setting).and_then(HeaderValue::as_str)
        && kind != "disabled"
        && queue.kind == "quorum"
        && delay_of(&queue.name).is_some()
    {
        let text = format!("{setting}={kind} holds back the retries that a reader returns");
        found.push(Hazard { status: Status::Warning, setting, text });
    }
    if let Some(limit) = home_of(&queue.name).and_then(|_| delivery_limit(queue, version)) {
        let text =
            format!("delivery-limit={limit} drops messages that other tools keep requeueing");
        found.push(Hazard { status: Status::Warning, setting: "delivery-limit", text });
    }
    found
}

fn report(queue: &QueueDetails, hazards: &[Hazard]) -> Option<Finding> {
    let status = hazards.iter().map(|hazard| hazard.status).min()?;
    let texts: Vec<_> = hazards.iter().map(|hazard| hazard.text.as_str()).collect();
    let mut advice: Vec<_> = hazards.iter().map(|hazard| fix(queue, hazard.setting)).collect();
    advice.sort();
    advice.dedup();
    let finding = status.of(CHECK, format!("{}: {}", queue.name, texts.join("; ")));
    Some(finding.about(&queue.name).advise(advice.join("; ")))
}

fn fix(queue: &QueueDetails, setting: &str) -> String {
    if queue.effective_policy.contains_key(setting) {
        // The API merges the two definitions, so either may be the source.
        let sources: Vec<_> =
            [("policy", &queue.policy), ("operator policy", &queue.operator_policy)]
                .iter()
                .filter_map(|(kind, name)| Some(format!("{kind} \"{}\"", name.as_ref()?)))
                .collect();
        format!("change {}, or exclude this queue from the pattern", sources.join(" or "))
    } else if setting == "delivery-limit" {
        "read it only with `acemq dlq`, or recreate it with `Queue::quorum_dead_letters()` once it \
         is empty"
            .to_owned()
    } else {
        "if this is not intended, delete the queue once it is empty and let acemq declare it"
            .to_owned()
    }
}
