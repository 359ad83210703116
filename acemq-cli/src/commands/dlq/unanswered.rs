//! Requests that are dead letters although their handler succeeded, because their caller was gone.

use crate::output::counted;

/// The start of such a request's reason. Every release writes it, and the reference lists it.
pub(crate) const REASON: &str = "its reply reached no queue: ";

pub(crate) const ADVICE: &str =
    "discard a request whose reply reached no queue, since its work is done";

pub(crate) fn is_unanswered(reason: &str) -> bool {
    reason.starts_with(REASON)
}

/// The warning about a replay.
pub(crate) fn warning(unanswered: u64) -> Option<String> {
    (unanswered > 0).then(|| {
        format!(
            "the work is done for {} whose reply reached no queue; a replay can repeat it",
            counted(unanswered, "request")
        )
    })
}
