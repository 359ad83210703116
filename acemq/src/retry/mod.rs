//! Retry policies and delay queues.

mod policy;

pub use self::policy::RetryPolicy;
pub(crate) use self::policy::{DelayQueue, Wait, render as render_delay};
