//! Channels: one for publishing, one per subscription, and one per synchronous request.

mod close_reason;
pub(super) mod consume;
pub(super) mod declare;
pub(super) mod publish;
mod rpc;
