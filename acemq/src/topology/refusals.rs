//! Reading an existing queue's settings from refused declarations, each of which names the first
//! difference. The broker logs every refusal as an error, and cuts it at 255 bytes.

use super::{
    DEAD_LETTER_ARGUMENT, DELIVERY_LIMIT, DISCONNECTED_TIMEOUT, QUEUE_TYPE, Queue,
    objects::with_dead_letters,
};
use crate::{
    envelope::HeaderValue,
    error::{Conflict, Error, Result},
    transport::{Link, QueueSpec},
};

/// More than the number of properties that RabbitMQ compares.
const MAX_DIFFERENCES: usize = 32;

/// The longest name, in bytes, with which a refusal of [`DISCONNECTED_TIMEOUT`] is not cut. It leaves 28
/// for the virtual host.
const UNTRUNCATED_NAME: usize = 64;

/// Whether the connection outlives a refused declaration of this object. RabbitMQ closes it if it has to
/// cut a reply that is not ASCII. A reply also quotes the virtual host and the user.
pub(super) fn survives_refusal(link: &dyn Link, name: &str) -> bool {
    name.is_ascii() && link.address().is_ascii()
}

/// Whether the broker's refusal of [`DISCONNECTED_TIMEOUT`] cannot close the connection.
pub(super) fn survives_refused_timeout(name: &str) -> bool {
    name.is_ascii() || name.len() <= UNTRUNCATED_NAME
}

/// The argument or property for which the broker refused a declaration.
pub(crate) fn differing_argument(error: &Error) -> Option<String> {
    // With a long queue name the broker's reply is cut off before the values.
    let text = error.to_string();
    let named = || Some(text.split_once("inequivalent arg '")?.1.split_once('\'')?.0);
    error.conflict().map(|conflict| &*conflict.argument).or_else(named).map(str::to_owned)
}

/// The declaration that an existing queue accepts, found by correcting `spec`. `None` without the
/// configure permission, or if a cut reply hides a value that acemq would not have declared.
pub(super) async fn existing_declaration(
    link: &dyn Link,
    spec: &QueueSpec,
) -> Result<Option<QueueSpec>> {
    let usual = with_dead_letters(&Queue::new(&*spec.name).ordered());
    let mut spec = spec.clone();
    let mut tried = Vec::new();
    // A short name that is not ASCII fits into a reply once, but not again as a routing key.
    let is_fragile = !survives_refusal(link, &spec.name);
    if is_fragile {
        spec.arguments.retain(|name, _| name == QUEUE_TYPE);
    }
    while survives_refused_timeout(&spec.name)
        && tried.len() < MAX_DIFFERENCES
        && !tried.contains(&spec)
    {
        tried.push(spec.clone());
        let Err(error) = link.declare_queue(&spec).await else { return Ok(Some(spec)) };
        match (error.conflict(), differing_argument(&error)) {
            (Some(conflict), _) if is_fragile && conflict.argument == DEAD_LETTER_ARGUMENT => {
                if conflict.existing != super::DEAD_LETTER_EXCHANGE {
                    break;
                }
                let route =
                    usual.arguments.iter().filter(|(name, _)| name.starts_with("x-dead-letter-"));
                spec.arguments.extend(route.map(|(name, value)| (name.clone(), value.clone())));
            }
            (Some(conflict), _) if adopt(&mut spec, conflict) => {}
            // The reply was cut, so try without the argument, or else with its usual value.
            (_, Some(argument)) => {
                if spec.arguments.remove(&argument).is_none() {
                    let value = usual.arguments.get(&argument).cloned();
                    spec.arguments.extend(value.map(|value| (argument, value)));
                }
            }
            _ if error.is_transient() => return Err(error),
            _ => break,
        }
    }
    Ok(None)
}

/// Gives `spec` the existing value, and returns whether that changed it.
fn adopt(spec: &mut QueueSpec, Conflict { argument, existing, .. }: &Conflict) -> bool {
    let before = spec.clone();
    match (argument.as_str(), existing.as_str()) {
        ("durable", _) => spec.durable = !spec.durable,
        ("auto_delete", _) => spec.auto_delete = !spec.auto_delete,
        (_, "none") => drop(spec.arguments.remove(argument)),
        // A name may look like a number.
        (DEAD_LETTER_ARGUMENT | "x-dead-letter-routing-key", name) => {
            spec.arguments.insert(argument.clone(), name.into());
        }
        (_, text) => {
            let typed =
                text.parse().map(HeaderValue::I64).or_else(|_| text.parse().map(HeaderValue::Bool));
            spec.arguments.insert(argument.clone(), typed.unwrap_or_else(|_| text.into()));
        }
    }
    if argument == QUEUE_TYPE && existing != "quorum" {
        // Only valid on quorum queues.
        spec.arguments.remove("x-dead-letter-strategy");
        spec.arguments.remove(DELIVERY_LIMIT);
        spec.arguments.remove(DISCONNECTED_TIMEOUT);
    }
    *spec != before
}
