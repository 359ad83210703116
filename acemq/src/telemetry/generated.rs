//! Shortens generated queue names to a stem and `*`, which bounds labels and span names.

use uuid::{Uuid, fmt::Hyphenated};

const BROKER_PREFIXES: [&str; 2] = ["amq.gen-", "amq.rabbitmq.reply-to."];

/// The fixed prefix of a generated name. Clients end reply queues and unnamed queues with a UUID.
pub(super) fn stem_of(name: &str) -> Option<&str> {
    if let Some(stem) = BROKER_PREFIXES.into_iter().find(|stem| name.starts_with(stem)) {
        return Some(stem);
    }
    let (stem, id) = name.split_at_checked(name.len().checked_sub(Hyphenated::LENGTH)?)?;
    Uuid::try_parse(id).is_ok().then_some(stem)
}
