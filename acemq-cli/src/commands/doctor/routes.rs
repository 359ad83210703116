//! Dead letters and delayed messages that the broker cannot route, which it reports to no client.
//!
//! Only acemq's own exchanges are checked, and only for the queues whose arguments name them.

use std::collections::{BTreeMap, BTreeSet};

use acemq::{
    management::{Binding, Management, QueueDetails},
    topology::names::dead_letter_queue,
};

use super::{
    finding::{Finding, Status},
    retries::unreturned,
    settings::{DEAD_LETTER_EXCHANGE, dead_letter_exchange, delay_target, has_dead_letter_queue},
};
use crate::output::counted;

const CHECK: &str = "routes";
/// The exchanges through which delay queues release their messages.
const DELAY_EXCHANGES: [&str; 2] = ["acemq.retry", "acemq.schedule"];
const DECLARE: &str = "restart one replica of its service, or run `acemq topology apply` if the \
                       service may not declare queues";

/// Checks the `selected` queues among all `listed` ones.
pub(super) async fn check(
    selected: &[&QueueDetails],
    listed: &[QueueDetails],
    failures_queues: &BTreeSet<String>,
    management: &Management,
) -> Vec<Finding> {
    let existing = BTreeSet::from_iter(listed.iter().map(|queue| queue.name.as_str()));
    let mut checked = vec![dead_letters(selected, &existing, failures_queues, management).await];
    for exchange in DELAY_EXCHANGES {
        checked.push(delays(exchange, selected, &existing, management).await);
    }
    let unknown = |error: acemq::Error| vec![Status::Unknown.of(CHECK, error.to_string())];
    checked.into_iter().flat_map(|findings| findings.unwrap_or_else(unknown)).collect()
}

/// What one of acemq's exchanges routes.
enum Routing {
    MissingExchange,
    Direct(Vec<Binding>),
    /// Someone else has declared the exchange, so its routing keys prove nothing.
    Foreign,
}

impl Routing {
    async fn of(exchange: &str, management: &Management) -> acemq::Result<Self> {
        Ok(match management.exchange(exchange).await? {
            None => Self::MissingExchange,
            Some(it) if it.kind != "direct" || it.arguments.contains_key("alternate-exchange") => {
                Self::Foreign
            }
            Some(_) => Self::Direct(management.bindings_from(exchange).await?),
        })
    }

    /// Why `exchange` routes nothing to `queue`. Any other binding with that key is taken as
    /// deliberate.
    fn gap(&self, exchange: &str, queue: &str) -> Option<String> {
        match self {
            Self::MissingExchange => Some(format!("exchange {exchange} does not exist")),
            Self::Direct(bindings) if bindings.iter().all(|it| it.routing_key != queue) => {
                Some(format!("{queue} is not bound to {exchange}"))
            }
            Self::Direct(_) | Self::Foreign => None,
        }
    }
}

async fn dead_letters(
    selected: &[&QueueDetails],
    existing: &BTreeSet<&str>,
    failures_queues: &BTreeSet<String>,
    management: &Management,
) -> acemq::Result<Vec<Finding>> {
    // An exclusive queue and its dead-letter queue vanish together, maybe during this check.
    let is_checked = |queue: &&&QueueDetails| has_dead_letter_queue(queue) && !queue.exclusive;
    let queues = Vec::from_iter(selected.iter().filter(is_checked));
    if queues.is_empty() {
        return Ok(Vec::new());
    }
    let mut routing = Routing::of(DEAD_LETTER_EXCHANGE, management).await?;
    if let Routing::Direct(bindings) = &mut routing {
        // These consume their copies, and keep no dead letter.
        bindings.retain(|binding| !failures_queues.contains(&binding.queue));
    }
    let mut findings = Vec::new();
    for queue @ QueueDetails { name, .. } in queues {
        let target = dead_letter_queue(name);
        let Some(mut cause) = routing.gap(DEAD_LETTER_EXCHANGE, &target) else { continue };
        let mut advice = DECLARE.to_owned();
        if !existing.contains(target.as_str()) {
            cause = format!("{target} does not exist");
            if queue.effective_policy.contains_key("expires") {
                advice = format!(
                    "exclude its dead-letter, parking and delay queues from the policy that sets \
                     `expires`; then {advice}"
                );
            }
        }
        let text = format!("the dead letters of {name} have nowhere to go: {cause}");
        findings.push(Status::Problem.of(CHECK, text).about(name).advise(advice));
    }
    Ok(findings)
}

async fn delays(
    exchange: &str,
    selected: &[&QueueDetails],
    existing: &BTreeSet<&str>,
    management: &Management,
) -> acemq::Result<Vec<Finding>> {
    let mut waiting = BTreeMap::<&str, Vec<&QueueDetails>>::new();
    for queue in selected.iter().filter(|queue| dead_letter_exchange(queue) == Some(exchange)) {
        // A deleted queue leaves its delay queues behind.
        if let Some(target) = delay_target(queue).filter(|target| existing.contains(target)) {
            waiting.entry(target).or_default().push(queue);
        }
    }
    if waiting.is_empty() {
        return Ok(Vec::new());
    }
    let routing = Routing::of(exchange, management).await?;
    let mut findings = Vec::new();
    for (target, queues) in waiting {
        let Some(cause) = routing.gap(exchange, target) else {
            for queue in queues {
                findings.extend(unreturned(queue, management).await);
            }
            continue;
        };
        let messages: u64 = queues.iter().filter_map(|queue| queue.messages).sum();
        let finding = match (messages, &routing) {
            (1.., _) => {
                let held = counted(messages, "message");
                let text = format!("{held} in delay queues cannot reach {target}: {cause}");
                Status::Problem.of(CHECK, text).count(messages)
            }
            (0, Routing::MissingExchange) => Status::Warning
                .of(CHECK, format!("the delay queues of {target} lead nowhere: {cause}")),
            // A queue that was recreated without retries has no binding, and needs none.
            (0, _) => continue,
        };
        findings.push(finding.about(target).advise(DECLARE));
    }
    Ok(findings)
}
