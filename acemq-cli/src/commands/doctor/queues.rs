//! Queues that nobody consumes, and dead letters. Messages are counted, never read.

use std::collections::BTreeSet;

use acemq::{
    Client, ErrorKind,
    management::{Management, QueueDetails},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{
    finding::{Finding, Status},
    retries,
};
use crate::{
    commands::dlq::{DEAD_LETTERS, PARKED, home_of},
    exit::Exit,
    failure::{Failure, Result},
    store::counted,
};

/// How many queues are asked for at once.
const AT_ONCE: usize = 16;
/// How many of the empty queues without consumers are named.
const NAMED: usize = 5;

struct Queue {
    name: String,
    messages: u64,
    consumers: u64,
}

/// Checks the queues that are named, or else all. `flags` go into the commands that are suggested.
pub(super) async fn check(
    mq: &Client,
    management: Option<&Management>,
    names: &[String],
    flags: &[&str],
) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    let queues = match (names, management) {
        ([], Some(management)) => {
            let listed = management.queues().await?;
            findings.extend(retries::check(&listed, names));
            all(mq, listed).await?
        }
        ([], None) => {
            let blind =
                Status::Warning.of("queues", "no queue was checked for consumers or dead letters");
            return Ok(vec![
                blind.advise("pass queue names (acemq doctor QUEUE…) or --management"),
            ]);
        }
        _ => named(mq, names, &mut findings).await?,
    };
    let (set_aside, in_use): (Vec<_>, Vec<_>) =
        queues.iter().partition(|queue| home_of(&queue.name).is_some());
    findings.extend(consumers(&in_use));
    let holding: Vec<_> = set_aside.iter().filter(|queue| queue.messages > 0).collect();
    if holding.is_empty() {
        let text = format!("none in {}", counted(set_aside.len() as u64, "queue"));
        findings.push(Status::Ok.of("dead letters", text));
    }
    findings.extend(holding.iter().map(|queue| dead_letters(queue, flags)));
    if let ([_, ..], Some(management)) = (names, management) {
        match management.queues().await {
            Ok(listed) => findings.extend(retries::check(&listed, names)),
            Err(error) => findings.push(Status::Unknown.of("retries", error.to_string())),
        }
    }
    Ok(findings)
}

async fn inspect(mq: &Client, name: &str) -> acemq::Result<Option<Queue>> {
    let queue = mq.inspect_queue(name).await?;
    Ok(queue.map(|it| Queue {
        name: it.name,
        messages: it.messages,
        consumers: it.consumers.into(),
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
            }
            queue => queues.extend(queue?),
        }
    }
    Ok(queues)
}

/// The interface's numbers are some seconds old, so the queues are asked themselves: what has just
/// been put right is not reported again.
async fn all(mq: &Client, listed: Vec<QueueDetails>) -> Result<Vec<Queue>> {
    let count = async |queue: QueueDetails| {
        // Asking would count as a use, and keep it from expiring.
        if !has(&queue, "expires") {
            match inspect(mq, &queue.name).await {
                Err(error) if error.kind() == ErrorKind::Refused => {}
                counted => return counted,
            }
        }
        let numbers = queue.messages_ready.zip(queue.consumers);
        Ok(numbers.map(|(messages, consumers)| Queue { name: queue.name, messages, consumers }))
    };
    let queues = listed.into_iter().filter(is_checked);
    let counted: Vec<_> = stream::iter(queues).map(count).buffered(AT_ONCE).try_collect().await?;
    Ok(counted.into_iter().flatten().collect())
}

/// Streams keep their messages, and in the queues of retries and the scheduler they wait to expire.
fn is_checked(queue: &QueueDetails) -> bool {
    let name = &queue.name;
    let is_waiting_room = (name.contains(".retry.") || name.starts_with("acemq.schedule."))
        && has(queue, "message-ttl")
        && home_of(name).is_none();
    !(queue.exclusive || queue.kind == "stream" || is_waiting_room)
}

/// Whether an argument or a policy gives it that setting.
fn has(queue: &QueueDetails, setting: &str) -> bool {
    queue.arguments.contains_key(&format!("x-{setting}"))
        || queue.effective_policy.contains_key(setting)
}

fn consumers(queues: &[&Queue]) -> Vec<Finding> {
    let (mut findings, mut idle) = (Vec::new(), Vec::new());
    for Queue { name, messages, .. } in queues.iter().filter(|queue| queue.consumers == 0) {
        if *messages == 0 {
            idle.push(name.as_str());
            continue;
        }
        let text = format!("{name} holds {} and has no consumer", counted(*messages, "message"));
        let finding = Status::Problem.of("consumers", text).about(name).count(*messages);
        findings.push(finding.advise("start the service that consumes it, or read its log"));
    }
    if !idle.is_empty() {
        let (shown, rest) = idle.split_at(idle.len().min(NAMED));
        let more =
            if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        let text = format!("empty queues without a consumer: {}{more}", shown.join(", "));
        let advice = "start their services, or delete unused queues";
        findings.push(Status::Warning.of("consumers", text).advise(advice));
    }
    if findings.is_empty() {
        let text = format!("every queue has one ({} checked)", queues.len());
        findings.push(Status::Ok.of("consumers", text));
    }
    findings
}

fn dead_letters(Queue { name, messages, .. }: &Queue, flags: &[&str]) -> Finding {
    let advice = match name.ends_with(PARKED) {
        true => "check why decoding failed, fix the consumer, then replay the messages",
        false => "check why the messages failed, fix the cause, then replay them",
    };
    let mut arguments = flags.to_vec();
    arguments.extend(name.starts_with('-').then_some("--"));
    arguments.push(name);
    Status::Problem
        .of("dead letters", format!("{name} holds {}", counted(*messages, "message")))
        .about(name)
        .count(*messages)
        .advise(advice)
        .command("acemq dlq list --summary", &arguments)
        .command("acemq dlq replay", &arguments)
}
