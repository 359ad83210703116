//! Overrides the priority of a copy whose position in a queue matters.
//!
//! Quorum queues always honour priorities. A header keeps the message's own priority, so that its
//! handler and later copies see it.

use crate::{envelope::PRIORITY, transport::Properties};

/// Puts a copy behind the other messages of its queue. It would otherwise return at once and starve
/// them.
pub(crate) fn demote(properties: &mut Properties) {
    replace(properties, Some(0));
}

/// Keeps a quorum delay queue first in, first out. Messages expire only at its head, so one that
/// overtakes others would make them late.
pub(crate) fn suspend(properties: &mut Properties) {
    replace(properties, None);
}

fn replace(properties: &mut Properties, priority: Option<u8>) {
    if let Some(own) = properties.priority.filter(|own| Some(*own) != priority) {
        properties.headers.insert(PRIORITY.to_owned(), i32::from(own).into());
        properties.priority = priority;
    }
}

pub(super) fn restore(properties: &mut Properties) {
    if let Some(own) = properties.headers.others_mut().remove(PRIORITY) {
        properties.priority = own.as_i64().and_then(|own| own.try_into().ok());
    }
}
