//! Retry policies and delay queues.
//!
//! A policy is only arithmetic: it maps an attempt to a delay, and a delay to the name of the queue whose
//! TTL is that long. Consumers and sagas do the waiting.

mod policy;

pub use self::policy::RetryPolicy;
pub(crate) use self::policy::{DelayQueue, Wait, render as render_delay};
