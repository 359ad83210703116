//! Follows the current bindings to the queues that a message would reach.

use std::collections::BTreeSet;

use serde::{Deserialize, de::DeserializeOwned};

use super::{Binding, Management, json};
use crate::{
    envelope::{HeaderValue, Headers},
    error::Result,
    transport::{HeaderCondition, topic_matches},
};

#[derive(Deserialize)]
struct Outgoing {
    destination: String,
    destination_type: String,
    routing_key: String,
    #[serde(default, deserialize_with = "json::table")]
    arguments: Headers,
}

impl Outgoing {
    fn matches(&self, headers: &Headers) -> bool {
        let mut arguments = self.arguments.clone();
        // The management API writes a void value, which tests for presence, as this text.
        for value in arguments.values_mut().filter(|value| value.as_str() == Some("undefined")) {
            *value = HeaderValue::Null;
        }
        HeaderCondition::of(&arguments).is_ok_and(|condition| condition.matches(headers))
    }
}

/// Where an exchange would route a message.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Routes {
    /// The queues that are certain.
    pub queues: BTreeSet<String>,
    /// Why there may be others. Empty if there are none.
    pub doubts: Vec<String>,
}

impl Management {
    /// Returns the bindings by which an exchange routes. A binding's `queue` can be another
    /// exchange. For the CLI; not part of the stable API.
    ///
    /// # Errors
    /// See [`Management`].
    #[doc(hidden)]
    pub async fn bindings_from(&self, exchange: &str) -> Result<Vec<Binding>> {
        self.outgoing(exchange).await
    }

    /// Like [`bindings_from`](Self::bindings_from), without the bindings of other exchanges.
    ///
    /// # Errors
    /// See [`Management`].
    #[doc(hidden)]
    pub async fn queue_bindings_from(&self, exchange: &str) -> Result<Vec<Binding>> {
        let all = self.outgoing::<Outgoing>(exchange).await?;
        let of_queues = all.into_iter().filter(|it| it.destination_type == "queue");
        let binding = |Outgoing { destination, routing_key, arguments, .. }| Binding {
            exchange: exchange.to_owned(),
            queue: destination,
            routing_key,
            arguments,
        };
        Ok(of_queues.map(binding).collect())
    }

    async fn outgoing<T: DeserializeOwned>(&self, exchange: &str) -> Result<Vec<T>> {
        let operation = format!("read the bindings of exchange \"{exchange}\"");
        let path = ["exchanges", &self.vhost, exchange, "bindings", "source"];
        Ok(self.http.find(&operation, &path, &[]).await?.unwrap_or_default())
    }

    /// Returns the queues to which a named exchange would route a message now, through exchange
    /// bindings and alternate exchanges.
    ///
    /// # Errors
    /// See [`Management`].
    #[doc(hidden)]
    pub async fn routes_of(
        &self,
        exchange: &str,
        routing_key: &str,
        headers: &Headers,
    ) -> Result<Routes> {
        let Routes { mut queues, mut doubts } = Routes::default();
        let has_copies = headers.contains_key("CC") || headers.contains_key("BCC");
        if has_copies {
            doubts.push("the message has a CC or BCC header".to_owned());
        }
        let mut visited = BTreeSet::new();
        let mut pending = vec![exchange.to_owned()];
        while let Some(name) = pending.pop() {
            if !visited.insert(name.clone()) {
                continue;
            }
            let Some(details) = self.exchange(&name).await? else {
                doubts.push(format!("virtual host {} has no exchange {name}", self.vhost));
                continue;
            };
            let mut bindings: Vec<Outgoing> = self.outgoing(&name).await?;
            match details.kind.as_str() {
                "fanout" => {}
                "direct" => bindings.retain(|binding| binding.routing_key == routing_key),
                "topic" => {
                    bindings.retain(|binding| topic_matches(&binding.routing_key, routing_key))
                }
                "headers" => bindings.retain(|binding| binding.matches(headers)),
                kind => {
                    doubts.push(format!("exchange {name} is of type {kind}"));
                    continue;
                }
            }
            if bindings.is_empty() && !has_copies {
                match details.arguments.get("alternate-exchange").and_then(HeaderValue::as_str) {
                    Some(alternate) => pending.push(alternate.to_owned()),
                    None if details.policy.is_some() => {
                        doubts.push(format!("the policy of {name} may set an alternate exchange"));
                    }
                    None => {}
                }
            }
            for Outgoing { destination, destination_type, .. } in bindings {
                if destination_type == "queue" {
                    queues.insert(destination);
                } else {
                    pending.push(destination);
                }
            }
        }
        Ok(Routes { queues, doubts })
    }
}
