//! Settings and consumers that make an ordered queue skip, reorder or hold up messages.
//!
//! These are problems:
//!
//! - A full prefetch has had no acknowledgement for a minute, or no live consumer has got the
//!   messages for a minute.
//! - An ordered consumer shares a queue that has no single active consumer.
//! - A delivery limit is combined with consumer priorities, or a partition's limit is below twice
//!   its replicas.
//!
//! These are warnings:
//!
//! - A limit, TTL or delayed retry can skip or reorder messages.
//! - The consumers have different prefetches, or some are not ordered.
//! - The queue has no single active consumer.
//! - On a cluster of RabbitMQ 4.3, the queue waits for disconnected consumers.
//!
//! The broker does not count the acknowledgements of an AMQP 1.0 consumer, so its progress is
//! unknown.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use acemq::{
    HeaderValue,
    management::{Consumer, Management, QueueDetails},
};

use super::{
    broker::is_older,
    finding::{Finding, Status},
    ordered_policy::{DISCONNECTED_TIMEOUT, Policy},
    settings::{argument, delivery_limit, rejects_overflow, value},
};
use crate::{
    guard::has_single_active_consumer,
    output::{counted, header_value},
};

const CHECK: &str = "ordering";
/// The argument with which an ordered consumer subscribes.
const ORDERED: &str = "x-acemq-ordered";

/// The preset handler timeout. A queue without an acknowledgement for this long is not just slow.
const STALLED_FOR: Duration = Duration::from_secs(60);

/// Tells each quorum queue which of its consumers' channels have ended. RabbitMQ has no command for
/// that. The first notice can put a consumer back among the standbys, and the second removes it.
const REMOVE_DEAD_CONSUMERS: &str = "[ra:process_command(Leader, {down, Channel, noproc}) \
    || Queue <- rabbit_amqqueue:list_by_type(quorum), Leader <- [amqqueue:get_pid(Queue)], \
    {ok, {_, Consumers}, _} <- [ra:leader_query(Leader, {rabbit_fifo, query_consumers, []})], \
    Consumer <- maps:values(Consumers), Channel <- [element(1, Consumer)], \
    rpc:call(node(Channel), erlang, is_process_alive, [Channel]) =:= false, \
    _ <- [requeue, remove]], ok.";

/// Checks the queues that have a single active consumer or an ordered one.
pub(super) async fn check(
    queues: &[&QueueDetails],
    management: &Management,
    version: &str,
    is_cluster: bool,
) -> Vec<Finding> {
    let awaits_lost_nodes = is_cluster && !is_older(version, [4, 3]);
    let mut findings = Vec::new();
    let all = management.consumers().await.unwrap_or_else(|error| {
        findings.push(Status::Unknown.of(CHECK, error.to_string()));
        Vec::new()
    });
    let mut by_queue = BTreeMap::<_, Vec<_>>::new();
    for consumer in &all {
        by_queue.entry(consumer.queue()).or_default().push(consumer);
    }
    let mut checked = 0;
    for queue in queues.iter().filter(|queue| queue.kind != "stream") {
        let consumers = by_queue.remove(queue.name.as_str()).unwrap_or_default();
        let ordered =
            consumers.iter().filter(|consumer| consumer.arguments.contains_key(ORDERED)).count();
        if ordered == 0 && !has_single_active_consumer(queue) {
            continue;
        }
        checked += 1;
        findings.extend(of_consumers(queue, &consumers, ordered));
        match of_dead_consumer(queue, &consumers, management).await {
            Some(finding) => findings.push(finding),
            None => findings.extend(of_progress(queue, &consumers, management).await),
        }
        // Policy definitions come with the statistics, as does the consumer count.
        if queue.consumers.is_none() && queue.effective_policy.is_empty() {
            findings.push(found(Status::Unknown, queue, "its policies are not reported"));
            continue;
        }
        let policy = Policy {
            queue,
            vhost: management.virtual_host(),
            delivery_limit: delivery_limit(queue, version),
            awaits_lost_node: awaits_lost_nodes && awaits_lost_node(queue),
        };
        findings.extend(of_delivery_limit(&policy, &consumers, balancing_replicas(queue, &all)));
        findings.extend(of_lost_node(&policy));
        findings.extend(of_settings(queue));
    }
    if findings.is_empty() && checked > 0 {
        let text = format!("no harmful settings on {}", counted(checked, "ordered queue"));
        findings.push(Status::Ok.of(CHECK, text));
    }
    findings
}

fn found(status: Status, queue: &QueueDetails, text: &str) -> Finding {
    status.of(CHECK, format!("{}: {text}", queue.name)).about(&queue.name)
}

/// A queue without any consumer is reported by the check of consumers.
async fn of_dead_consumer(
    queue: &QueueDetails,
    consumers: &[&Consumer],
    management: &Management,
) -> Option<Finding> {
    let has_messages = queue.messages_ready.max(queue.messages_unacknowledged) > Some(0);
    let has_consumers = !consumers.is_empty() || queue.consumers > Some(0);
    if queue.kind != "quorum" || !has_messages || !has_consumers {
        return None;
    }
    match management.lacks_live_consumer(&queue.name, STALLED_FOR).await {
        Ok(true) => {}
        Ok(false) => return None,
        Err(error) => return Some(found(Status::Unknown, queue, &error.to_string())),
    }
    let text = "no live consumer gets its messages, because the broker keeps one that has ended";
    let advice = "replace consumers that set a priority, as the partitions of acemq 0.1.6 and \
                  earlier do; start any node that is down, then run this once for all queues";
    let finding = found(Status::Problem, queue, text).advise(advice);
    Some(finding.command("rabbitmqctl eval", &[REMOVE_DEAD_CONSUMERS]))
}

/// The broker cannot see a waiting key while it gets the acknowledgements of other keys.
async fn of_progress(
    queue: &QueueDetails,
    consumers: &[&Consumer],
    management: &Management,
) -> Option<Finding> {
    let held = queue.messages_unacknowledged.filter(|held| *held > 0)?;
    let prefetch = consumers.iter().find(|consumer| consumer.active)?.prefetch;
    match management.is_stalled(&queue.name, STALLED_FOR).await {
        Ok(true) => {}
        Ok(false) => return None,
        Err(error) => return Some(found(Status::Unknown, queue, &error.to_string())),
    }
    let waiting = format!("{} unacknowledged for over a minute", counted(held, "message"));
    let finding = match (1..=held).contains(&prefetch) {
        true => {
            let text = format!("the queue has stopped: its prefetch is full, with {waiting}");
            found(Status::Problem, queue, &text)
        }
        false => found(Status::Warning, queue, &format!("a key waits, with {waiting}")),
    };
    Some(finding.advise(format!(
        "the active replica's health names a failing key and its error, but not a key that \
         snoozes; fix the cause, or restart the replicas with ACEMQ_SKIP_MESSAGES={}/key=KEY",
        queue.name
    )))
}

fn of_consumers(queue: &QueueDetails, consumers: &[&Consumer], ordered: usize) -> Vec<Finding> {
    let all = consumers.len();
    if !has_single_active_consumer(queue) {
        // A rolling deploy gives even one replica a second consumer.
        let status = if all > 1 { Status::Problem } else { Status::Warning };
        let text = "it has an ordered consumer but no single active consumer, so two consumers can \
                    handle one key at once";
        let advice =
            "move to a queue declared with `Queue::ordered()`, and run one consumer until then";
        return (!queue.exclusive)
            .then(|| found(status, queue, text).advise(advice))
            .into_iter()
            .collect();
    }
    let mut findings = Vec::new();
    let prefetches: BTreeSet<_> = consumers.iter().map(|consumer| consumer.prefetch).collect();
    if queue.kind == "quorum" && prefetches.len() > 1 {
        let text = "its consumers have different prefetches, so a handover can reorder messages";
        findings.push(
            found(Status::Warning, queue, text).advise("give every replica the same prefetch"),
        );
    }
    // `Queue::ordered()` sets this limit.
    let is_declared_ordered =
        argument(queue, "delivery-limit").and_then(HeaderValue::as_i64) == Some(i32::MAX.into());
    if ordered < all && (ordered > 0 || is_declared_ordered) {
        let text = format!(
            "{} of {all} did not subscribe as ordered",
            counted((all - ordered) as u64, "consumer")
        );
        let advice = "add `ordered_by_key`, unless they run an older release or another library, which do not report it";
        findings.push(found(Status::Warning, queue, &text).advise(advice));
    }
    findings
}

/// The replicas that pass this queue to each other. They subscribe to its partitions' marker queue.
fn balancing_replicas(queue: &QueueDetails, all: &[Consumer]) -> usize {
    let name = match queue.name.rsplit_once(".p") {
        Some((name, number)) if number.parse::<u32>().is_ok() => name,
        _ => return 0,
    };
    all.iter().filter(|consumer| consumer.queue().strip_suffix(".partitions") == Some(name)).count()
}

fn of_delivery_limit(
    policy: &Policy<'_>,
    consumers: &[&Consumer],
    replicas: usize,
) -> Option<Finding> {
    let queue = policy.queue;
    let limit = policy.delivery_limit?;
    let text = format!(
        "delivery-limit={limit} skips a failing key's messages after that many redeliveries"
    );
    let has_priority = |consumer: &&Consumer| {
        consumer.arguments.get("x-priority").and_then(HeaderValue::as_i64) > Some(0)
    };
    let moves = 2 * replicas;
    let finding = if consumers.iter().any(has_priority) {
        found(Status::Problem, queue, &format!("{text}, and can stall a handover by priority"))
    } else if usize::try_from(limit).is_ok_and(|limit| limit < moves) {
        let text = format!("{text}, and healthy ones, which balancing can requeue {moves} times");
        found(Status::Problem, queue, &text)
    } else {
        found(Status::Warning, queue, &text)
    };
    let own = argument(queue, "delivery-limit").and_then(HeaderValue::as_i64);
    if own.is_some_and(|own| (0..i32::MAX.into()).contains(&own) || own == limit) {
        return Some(finding.advise(
            "no policy can raise its x-delivery-limit; move to a queue declared with `Queue::ordered()`",
        ));
    }
    Some(policy.suggest(finding, "lift the limit", "limit"))
}

fn awaits_lost_node(queue: &QueueDetails) -> bool {
    let timeout = value(queue, DISCONNECTED_TIMEOUT).and_then(HeaderValue::as_i64);
    queue.kind == "quorum" && timeout != Some(0)
}

fn of_lost_node(policy: &Policy<'_>) -> Option<Finding> {
    let text = format!(
        "if its consumer's node is lost, it stands still for the {DISCONNECTED_TIMEOUT}, and can \
         reorder messages"
    );
    let finding = policy.awaits_lost_node.then(|| found(Status::Warning, policy.queue, &text))?;
    Some(policy.suggest(finding, "set the timeout to 0", "timeout"))
}

fn of_settings(queue: &QueueDetails) -> Option<Finding> {
    let drops = !rejects_overflow(queue);
    let effects = [
        ("message-ttl", true, "skips messages that wait for too long"),
        ("max-length", drops, "skips the oldest messages when the queue is full"),
        ("max-length-bytes", drops, "skips the oldest messages when the queue is full"),
        ("delayed-retry-type", true, "lets messages overtake a returned one"),
    ];
    let texts = Vec::from_iter(effects.into_iter().filter_map(|(setting, applies, effect)| {
        let value =
            value(queue, setting).filter(|value| applies && value.as_str() != Some("disabled"))?;
        Some(format!("{setting}={} {effect}", header_value(value)))
    }));
    let advice = "unless this is intended, remove it from the queue's policy or arguments";
    (!texts.is_empty()).then(|| found(Status::Warning, queue, &texts.join("; ")).advise(advice))
}
