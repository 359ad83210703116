//! Invariants of a scheduled message from any producer.
#![expect(clippy::expect_used, reason = "a panic is how a fuzzer is told")]

use std::time::UNIX_EPOCH;

use super::scheduled::Scheduled;
use crate::{handler::Received, transport::check_texts};

/// A message that parses can be delivered, and its delivery has no scheduling headers.
pub(crate) fn deliver(received: &Received) {
    let Ok(scheduled) = Scheduled::read(&received.properties.headers) else { return };
    let delivery = scheduled.delivery(received, UNIX_EPOCH);
    check_texts(&delivery).expect("it fits");
    assert!(Scheduled::read(&delivery.properties.headers).is_err());
}
