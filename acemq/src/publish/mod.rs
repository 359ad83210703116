//! Publishing with confirms.
//!
//! A successful [`Publisher::send`] means that the broker confirmed the message and routed it to a
//! queue. Messages are persistent JSON by default. Use [`Publisher::send_all`] for batches.
//! [`Publisher::without_confirms`] and [`Publisher::allow_unroutable`] opt out of the guarantees.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! let mq = acemq::connect("memory://publish-module").await?;
//! mq.declare_queue(&acemq::Queue::new("orders")).await?;
//!
//! let orders = mq.publisher::<u64>("", "orders");
//! let receipt = orders.send(&42).header("x-tenant", "acme").await?;
//! assert!(receipt.confirmed());
//! mq.close().await?;
//! # Ok(()) }
//! ```

mod batch;
mod content;
mod draft;
mod event;
mod extras;
mod interceptor;
mod metrics;
mod observer;
mod prepared;
mod publisher;
mod record;
mod required_header;
mod send;
mod target;

pub use self::{
    batch::{BatchError, SendBatch},
    publisher::Publisher,
    record::MakeRecord,
    send::SendMessage,
};
pub(crate) use self::{
    draft::{Draft, draft_options},
    extras::{Extras, property_options},
    prepared::Prepared,
};
pub use crate::interceptor::{PublishContext, PublishInterceptor, Receipt};
