//! The `expiration` of a message that has used up some of it.

use std::time::Duration;

use super::{EXPIRED, Headers};

/// Formats the time that is `left`, in milliseconds, and marks a message that has none.
///
/// A late message is published too, so that it reaches its queue's dead letters. The broker would
/// deliver it to a consumer that is ready, which therefore needs the mark.
pub(crate) fn remaining_expiration(left: Duration, headers: &mut Headers) -> String {
    if left.is_zero() {
        headers.insert(EXPIRED.to_owned(), true.into());
    }
    left.as_nanos().div_ceil(1_000_000).max(1).to_string()
}
