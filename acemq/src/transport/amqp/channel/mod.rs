//! Channels: one for publishing, one per subscription, and one per synchronous request.
//!
//! The broker reports an error by closing its channel. With one channel for each job, a failed declaration
//! or a lost subscription affects nothing else.

mod close_reason;
pub(super) mod consume;
pub(super) mod declare;
pub(super) mod publish;
mod rpc;
