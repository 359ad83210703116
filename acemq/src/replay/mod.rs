//! Inspecting, replaying and discarding dead letters.
//!
//! A [subscription](crate::Client::subscribe) moves a message that has failed for good to
//! `{queue}.dlq`, and an undecodable one to `{queue}.parked`. Operators list and replay them with
//! `acemq dlq` or the console. Use this module to do the same in a test or in your own tool.
//!
//! [`Client::peek`](crate::Client::peek) reads messages and leaves them in their queue; [`Peek`]
//! describes which queues it refuses. [`Client::replay`](crate::Client::replay) moves them back to the
//! queue in which they failed, at least once. Check the [`ReplayOutcome`], which reports failures
//! after the start.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct OrderPlaced(u32);
//! # impl acemq::Event for OrderPlaced {
//! #     const EXCHANGE: &str = "orders";
//! #     const TYPE: &str = "order.placed";
//! # }
//! # let broker = acemq::testing::MemoryBroker::new();
//! # let mq = acemq::connect(broker.url()).await?;
//! # let refuse = async |_: acemq::Message<OrderPlaced>| Err::<(), _>(acemq::fatal("blocked"));
//! # let billing = mq.subscribe("billing", acemq::consume::Router::new().on_event(refuse)).await?;
//! # mq.send(&OrderPlaced(1)).await?;
//! # broker.wait_until_idle(std::time::Duration::from_secs(60)).await?;
//! # billing.close().await?;
//! for message in mq.peek("billing.dlq").messages().await? {
//!     println!("{}: {:?}", message.id(), message.reason());
//! }
//! let outcome = mq.replay("billing").await?;
//! assert!(outcome.error().is_none());
//! # mq.close().await
//! # }
//! ```

mod builder;
mod copy;
mod coverage;
mod drain;
mod export;
mod handle;
mod hazard;
mod keep;
mod outcome;
mod pass;
mod peek;
mod pull;
mod queued;
mod safety;
mod save;
mod settings;
mod state;

pub use self::{
    builder::ReplayBuilder,
    handle::Replay,
    hazard::PeekHazard,
    outcome::{ReplayOutcome, ReplayProgress, ReplayReason},
    peek::{Peek, ReasonCount, ReasonCounts},
    queued::{BodyView, QueuedMessage},
};
