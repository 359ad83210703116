//! Checks for queues without consumers and for dead letters. Messages are counted, never read.

use std::collections::{BTreeMap, BTreeSet};

use acemq::{
    Client, ErrorKind,
    management::{Management, QueueDetails},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{
    delivery_limit,
    failures::{failures_queues, subscription_of},
    finding::{Finding, Status, some_of},
    ordering, pipelines, policies, replication, retries, routes,
    settings::{delay_target, value},
};
use crate::{
    commands::dlq::{DEAD_LETTERS, PARKED, home_of},
    exit::Exit,
    failure::{Failure, Result},
    guard::has_single_active_consumer,
    output::counted,
};

/// How many queues are inspected concurrently.
const AT_ONCE: usize = 16;

/// A queue's counts; `None` is unknown.
struct Queue {
    name: String,
    ready: Option<u64>,
    unacknowledged: Option<u64>,
    consumers: Option<u64>,
}

/// Checks the queues that are named, or else all. `flags` go into the commands that are suggested.
pub(super) async fn check(
    mq: &Client,
    management: Option<&Management>,
    names: &[String],
    flags: &[&str],
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let listed = match management {
        Some(management) => match list(management, &mut findings).await {
            Err(error) if !names.is_empty() => {
                let unknown = |check| Status::Unknown.of(check, error.to_string());
                findings.extend(["retries", "policies"].map(unknown));
                None
            }
            listed => Some(listed?),
        },
        None => None,
    };
    let mut failures = BTreeSet::new();
    if let (Some(management), Some(listed)) = (management, &listed) {
        match failures_queues(listed, management).await {
            Ok(found) => failures = found,
            Err(error) => findings.push(Status::Unknown.of("queues", error.to_string())),
        }
    }
    let names = &*with_failures_queues(names, &failures);
    let mut queues = match (names, &listed) {
        ([], Some(listed)) => all(mq, listed).await?,
        ([], None) => {
            let blind =
                Status::Warning.of("queues", "no queue was checked for consumers or dead letters");
            return Ok(vec![
                blind.advise("pass queue names (acemq doctor QUEUE…) or --management"),
            ]);
        }
        _ => named(mq, names, &mut findings).await?,
    };
    let unacknowledged: BTreeMap<_, _> =
        listed.iter().flatten().map(|queue| (&queue.name, queue.messages_unacknowledged)).collect();
    for queue in &mut queues {
        queue.unacknowledged = unacknowledged.get(&queue.name).copied().flatten();
    }
    let (set_aside, in_use): (Vec<_>, Vec<_>) =
        queues.iter().partition(|queue| home_of(&queue.name).is_some());
    let mut of_consumers = consumers(&in_use, &failures);
    if let (Some(management), Some(listed)) = (management, &listed) {
        pipelines::explain(&mut of_consumers, management, listed, flags).await;
    }
    findings.extend(of_consumers);
    findings.extend(dead_letters(mq, &set_aside, listed.as_deref(), flags).await);
    if let Some(listed) = &listed {
        let mut selected = retries::without_leftovers(listed);
        selected.retain(|queue| {
            let owner = home_of(&queue.name).or_else(|| delay_target(queue));
            names.is_empty()
                || names.iter().any(|name| *name == queue.name || owner == Some(name.as_str()))
        });
        findings.extend(retries::check(&selected));
        let is_cluster = replication::is_cluster(listed, management).await;
        if is_cluster {
            findings.extend(replication::offline_members(&selected));
            findings.extend(replication::unreplicated(&selected));
        }
        let version = mq.broker_version().unwrap_or_default();
        findings.extend(policies::check(&selected, &version));
        let mut without_markers = selected.clone();
        without_markers.retain(|queue| !marks_partitions(queue, listed));
        findings.extend(delivery_limit::check(&without_markers, &version));
        if let Some(management) = management {
            findings.extend(routes::check(&selected, listed, &failures, management).await);
            findings.extend(ordering::check(&selected, management, &version, is_cluster).await);
        }
    }
    Ok(findings)
}

/// A subscription's name also stands for its failures queue.
fn with_failures_queues(names: &[String], failures: &BTreeSet<String>) -> Vec<String> {
    let is_named = |queue: &&String| names.iter().any(|name| subscription_of(queue) == Some(name));
    names.iter().chain(failures.iter().filter(is_named)).cloned().collect()
}

/// All queues, with policies from the statistics and message counts from the queues themselves.
async fn list(
    management: &Management,
    findings: &mut Vec<Finding>,
) -> acemq::Result<Vec<QueueDetails>> {
    let mut queues = management.queues().await?;
    // One unresponsive queue can fail this request; the other checks do not need it.
    let totals = management.queue_totals().await.unwrap_or_else(|error| {
        findings.push(Status::Unknown.of("queues", format!("no current message counts: {error}")));
        Vec::new()
    });
    let totals: BTreeMap<_, _> = totals.iter().map(|total| (&total.name, total)).collect();
    for queue in &mut queues {
        let total = totals.get(&queue.name);
        queue.messages_ready =
            total.and_then(|total| total.messages_ready).or(queue.messages_ready);
        queue.messages = total.and_then(|total| total.messages).or(queue.messages);
        queue.messages_unacknowledged = total.and_then(|total| total.messages_unacknowledged);
        // Either response can call a stopped member online, because its node runs.
        if let Some(running) = total.and_then(|total| total.online.as_ref()) {
            queue
                .online
                .get_or_insert_with(|| running.clone())
                .retain(|node| running.contains(node));
        }
    }
    Ok(queues)
}

async fn inspect(mq: &Client, name: &str) -> acemq::Result<Option<Queue>> {
    let queue = mq.inspect_queue(name).await?;
    Ok(queue.map(|info| Queue {
        name: info.name,
        ready: Some(info.messages),
        unacknowledged: None,
        consumers: Some(info.consumers.into()),
    }))
}

async fn named(mq: &Client, names: &[String], findings: &mut Vec<Finding>) -> Result<Vec<Queue>> {
    let mut all: BTreeSet<_> = names.iter().cloned().collect();
    for name in names.iter().filter(|name| home_of(name).is_none()) {
        all.extend([DEAD_LETTERS, PARKED].map(|suffix| format!("{name}{suffix}")));
    }
    let mut queues = Vec::new();
    for name in all {
        match inspect(mq, &name).await {
            Ok(None) if names.contains(&name) => {
                let missing = Failure::new(Exit::NotFound, format!("{name} does not exist"))
                    .help("check the name and the virtual host, or declare it");
                findings.push(Finding::failed("queues", missing).about(&name));
            }
            Err(error) if error.kind() == ErrorKind::Refused => {
                findings.push(Finding::failed("permissions", error).about(&name));
                queues.push(Queue { name, ready: None, unacknowledged: None, consumers: None });
            }
            queue => queues.extend(queue?),
        }
    }
    Ok(queues)
}

/// Inspects the queues over AMQP, because the management API's counts lag and would repeat a
/// problem that was just fixed.
async fn all(mq: &Client, listed: &[QueueDetails]) -> Result<Vec<Queue>> {
    let count = async |queue: &QueueDetails| {
        // Inspecting counts as a use, and would keep the queue from expiring.
        if value(queue, "expires").is_none() {
            match inspect(mq, &queue.name).await {
                Err(error) if error.kind() == ErrorKind::Refused => {}
                counted => return counted,
            }
        }
        Ok(Some(Queue {
            name: queue.name.clone(),
            ready: queue.messages_ready,
            unacknowledged: None,
            consumers: queue.consumers,
        }))
    };
    let queues =
        listed.iter().filter(|queue| is_checked(queue) && !marks_partitions(queue, listed));
    let counted: Vec<_> = stream::iter(queues).map(count).buffered(AT_ONCE).try_collect().await?;
    Ok(counted.into_iter().flatten().collect())
}

/// Streams and delay queues hold messages without a consumer by design.
fn is_checked(queue: &QueueDetails) -> bool {
    !(queue.exclusive || queue.kind == "stream" || delay_target(queue).is_some())
}

/// Whether the queue records the count of existing partitions. It needs no consumer for that.
fn marks_partitions(queue: &QueueDetails, listed: &[QueueDetails]) -> bool {
    let Some(name) = queue.name.strip_suffix(".partitions") else { return false };
    listed.iter().any(|other| other.name.strip_suffix(".p0") == Some(name))
}

fn consumers(queues: &[&Queue], failures: &BTreeSet<String>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut idle = Vec::new();
    let mut unknown = Vec::new();
    for Queue { name, ready, consumers, .. } in queues {
        match (consumers, ready) {
            (Some(1..), _) => {}
            (None, _) | (_, None) => unknown.push(name.as_str()),
            (_, Some(0)) => idle.push(name.as_str()),
            (_, Some(messages)) => {
                let text =
                    format!("{name} holds {} and has no consumer", counted(*messages, "message"));
                let finding = Status::Problem.of("consumers", text).about(name).count(*messages);
                let advice = match subscription_of(name).filter(|_| failures.contains(name)) {
                    Some(subscription) => &format!(
                        "start a release that subscribes to {subscription} with `on_dead_letter`, \
                         or delete this queue if that handler was removed for good"
                    ),
                    None => "start the service that consumes it, or read its log",
                };
                findings.push(finding.advise(advice));
            }
        }
    }
    if !unknown.is_empty() {
        let text = format!("cannot be counted for {}", some_of(&unknown));
        findings.push(Status::Unknown.of("consumers", text));
    }
    if !idle.is_empty() {
        let text = format!("empty queues without a consumer: {}", some_of(&idle));
        let advice = "start their services, or delete unused queues";
        findings.push(Status::Warning.of("consumers", text).advise(advice));
    }
    if findings.is_empty() {
        let text = format!("every queue has one ({} checked)", queues.len());
        findings.push(Status::Ok.of("consumers", text));
    }
    findings
}

async fn dead_letters(
    mq: &Client,
    queues: &[&Queue],
    listed: Option<&[QueueDetails]>,
    flags: &[&str],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut unknown = Vec::new();
    let mut none_ready = Vec::new();
    for queue in queues {
        match (queue.ready, queue.unacknowledged) {
            (Some(1..), _) | (_, Some(1..)) => {
                let home = home_of(&queue.name).unwrap_or_default();
                findings.push(holding(queue, is_ordered(mq, home, listed).await, flags));
            }
            (None, _) => unknown.push(queue.name.as_str()),
            (_, None) => none_ready.push(queue.name.as_str()),
            _ => {}
        }
    }
    for (names, text) in [
        (unknown, "cannot be counted in"),
        (none_ready, "none ready, but no count of unacknowledged ones for"),
    ] {
        if !names.is_empty() {
            findings
                .push(Status::Unknown.of("dead letters", format!("{text} {}", some_of(&names))));
        }
    }
    if findings.is_empty() {
        let text = format!("none in {}", counted(queues.len() as u64, "queue"));
        findings.push(Status::Ok.of("dead letters", text));
    }
    findings
}

/// If that is unknown, a refused replay names the flag itself.
async fn is_ordered(mq: &Client, queue: &str, listed: Option<&[QueueDetails]>) -> bool {
    match listed {
        Some(listed) => listed.iter().any(|it| it.name == queue && has_single_active_consumer(it)),
        None => mq.peek(queue).facts().await.is_ok_and(|it| it.is_single_active() == Some(true)),
    }
}

fn holding(
    Queue { name, ready, unacknowledged, .. }: &Queue,
    is_ordered: bool,
    flags: &[&str],
) -> Finding {
    let messages = ready.unwrap_or(0).saturating_add(unacknowledged.unwrap_or(0));
    let held = match unacknowledged {
        Some(held @ 1..) => format!(" ({held} unacknowledged by another reader)"),
        _ => String::new(),
    };
    let advice = match name.ends_with(PARKED) {
        true => "check why decoding failed, fix the consumer, then replay the messages",
        false => "check why the messages failed, fix the cause, then replay them",
    };
    let (replay, cost) = match is_ordered {
        true => (
            "acemq dlq replay --allow-reorder",
            "; the queue is ordered, so they will run after later messages with the same key",
        ),
        false => ("acemq dlq replay", ""),
    };
    let mut arguments = flags.to_vec();
    arguments.extend(name.starts_with('-').then_some("--"));
    arguments.push(name);
    Status::Problem
        .of("dead letters", format!("{name} holds {}{held}", counted(messages, "message")))
        .about(name)
        .count(messages)
        .advise(format!("{advice}{cost}"))
        .command("acemq dlq list --summary", &arguments)
        .command(replay, &arguments)
}
