//! Inspecting, replaying and discarding dead letters.
//!
//! [`Client::peek`](crate::Client::peek) reads messages and leaves them in their queue; [`Peek`]
//! describes the side effects. [`Client::replay`](crate::Client::replay) moves dead-lettered or
//! parked messages back to the queue in which they failed, at least once. Check the
//! [`ReplayOutcome`], which reports failures after the start.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! let mq = acemq::connect("memory://replay-intro").await?;
//! mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await?;
//! # mq.send_to_queue("orders.dlq", "o-1").await?;
//! for message in mq.peek("orders.dlq").messages().await? {
//!     println!("{}: {:?}", message.id(), message.reason());
//! }
//! let outcome = mq.replay("orders").await?;
//! assert!(outcome.error().is_none());
//! # mq.close().await
//! # }
//! ```

mod builder;
mod coverage;
mod export;
mod handle;
mod hazard;
mod keep;
mod outcome;
mod pass;
mod peek;
mod pull;
mod queued;
mod save;

pub use self::{
    builder::ReplayBuilder,
    handle::Replay,
    hazard::PeekHazard,
    outcome::{ReplayOutcome, ReplayProgress, ReplayReason},
    peek::{Peek, ReasonCount, ReasonCounts},
    queued::{BodyView, QueuedMessage},
};
