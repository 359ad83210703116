//! Checks each exchange before its first use: publishing to a missing one closes the channel.

use std::collections::{HashMap, HashSet, VecDeque};

use super::confirms::Settled;
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{Publish, PublishFailure, amqp::limits},
};

const MISSING: &str = "the exchange does not exist; declare it first";

#[derive(Debug, Default)]
pub(super) struct Exchanges {
    known: HashSet<String>,
    held: HashMap<String, VecDeque<Publish>>,
}

pub(super) enum RouteDecision {
    Write(Publish),
    /// Held for a check that is in progress.
    Held,
    /// Held; the caller must check this exchange.
    Check(String),
}

impl Exchanges {
    /// Holds the publish unless its exchange is known to exist.
    pub(super) fn route(&mut self, publish: Publish) -> RouteDecision {
        let exchange = &*publish.message.exchange;
        if exchange.is_empty() || self.known.contains(exchange) {
            return RouteDecision::Write(publish);
        }
        let Some(publish) = self.hold(publish) else { return RouteDecision::Held };
        let exchange = publish.message.exchange.to_string();
        self.held.insert(exchange.clone(), VecDeque::from([publish]));
        RouteDecision::Check(exchange)
    }

    /// Queues the publish behind others held for its exchange, or returns it.
    pub(super) fn hold(&mut self, publish: Publish) -> Option<Publish> {
        match self.held.get_mut(&*publish.message.exchange) {
            Some(held) => {
                held.push_back(publish);
                None
            }
            None => Some(publish),
        }
    }

    /// Applies the result of a check. Returns the publishes to send and fails the others.
    pub(super) fn decide(
        &mut self,
        name: String,
        answer: Result<bool>,
        settled: &mut Vec<Settled>,
    ) -> VecDeque<Publish> {
        let held = self.held.remove(&name).unwrap_or_default();
        // Since RabbitMQ 4.2.6 a passive declare can be refused to a user who may publish. A channel
        // limit must not stop publishing either.
        let is_refused = answer.as_ref().is_err_and(|error| {
            matches!(error.kind(), ErrorKind::Refused | ErrorKind::LimitReached)
        });
        match if is_refused { Ok(true) } else { answer } {
            // The connection may be blocked. The publish itself will reveal a missing exchange.
            Err(error) if error.kind() == ErrorKind::Timeout => return held,
            Ok(true) => {
                self.known.insert(name);
                return held;
            }
            Ok(false) => {
                settled.extend(
                    held.into_iter().map(|publish| refuse(publish, ErrorKind::NotFound, MISSING)),
                );
            }
            Err(error) => {
                settled.extend(held.into_iter().map(|publish| unanswered(publish, &error)));
            }
        }
        VecDeque::new()
    }

    /// Clears the cache, because an exchange may have been deleted.
    pub(super) fn forget(&mut self) {
        self.known.clear();
    }

    pub(super) fn take_held(&mut self) -> impl Iterator<Item = Publish> + use<> {
        std::mem::take(&mut self.held).into_values().flatten()
    }
}

fn unanswered(publish: Publish, error: &Error) -> Settled {
    match error.kind() {
        ErrorKind::Lost => lose(publish, &error.to_string()),
        kind => refuse(publish, kind, &error.to_string()),
    }
}

/// Fails a publish that the broker refuses.
pub(super) fn refuse(publish: Publish, kind: ErrorKind, why: &str) -> Settled {
    let Publish { message, answer, written } = publish;
    let error = match written {
        false => limits::about(&message, kind, why),
        true => {
            let why = format!("{why}; the message may have been published earlier");
            limits::about(&message, kind, &why).maybe_published(true)
        }
    };
    (answer, Err(PublishFailure::Refused(error)))
}

pub(super) fn lose(publish: Publish, reason: &str) -> Settled {
    let Publish { answer, written, .. } = publish;
    (answer, Err(PublishFailure::Lost { written, reason: reason.to_owned() }))
}
