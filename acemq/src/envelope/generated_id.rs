//! The mark of an id that acemq made up for a message without one.
//!
//! After a lost ack, the redelivery gets another id, and so do its copies. An inbox must therefore not
//! recognize duplicates by such an id, however often the message has been copied since.

use super::{Envelope, HeaderValue, Headers};

/// Repeats the id, so that it ceases to apply to a message that gets another.
pub(crate) const GENERATED_ID: &str = "x-acemq-generated-id";

pub(crate) fn mark_generated(headers: &mut Headers, id: &str) {
    headers.insert(GENERATED_ID.to_owned(), id.into());
}

impl Envelope {
    /// Whether the id was generated, or contains one that was, as in `{id}/again`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_generated_id(&self) -> bool {
        let generated = self.unknown.get(GENERATED_ID).and_then(HeaderValue::as_str);
        generated.is_some_and(|generated| self.id.contains(generated))
    }
}
