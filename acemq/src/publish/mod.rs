//! Publishing with confirms.
//!
//! Implement [`Event`](crate::Event) for a type, and publish it with
//! [`Client::send`](crate::Client::send). `Ok` means that the broker confirmed the message and
//! routed it to a queue. Messages are persistent JSON by default.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::Event;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct OrderPlaced(u32);
//!
//! impl Event for OrderPlaced {
//!     const EXCHANGE: &str = "orders";
//!     const TYPE: &str = "order.placed";
//! }
//!
//! let mq = acemq::connect("memory://publish-module").await?;
//! # let ignore = async |_: acemq::Message<OrderPlaced>| anyhow::Ok(());
//! # let _billing = mq.subscribe("billing", acemq::consume::Router::new().on_event(ignore)).await?;
//! // Fails with `Unroutable` unless a queue is bound to the event.
//! let receipt = mq.send(&OrderPlaced(1)).header("x-tenant", "acme").await?;
//! assert!(receipt.confirmed());
//! # mq.close().await
//! # }
//! ```
//!
//! If the event reports a database write, add it to the [outbox](crate::outbox) instead, so that a
//! crash cannot separate the two.
//!
//! # When to use a `Publisher`
//!
//! A [`Publisher`] sends batches with [`send_all`](Publisher::send_all), and can opt out of the
//! guarantees with [`without_confirms`](Publisher::without_confirms) and
//! [`allow_unroutable`](Publisher::allow_unroutable).
//! [`Client::event_publisher`](crate::Client::event_publisher) returns the one for an event. Use
//! [`Client::publisher`](crate::Client::publisher) if the payload is not an event, or if its
//! exchange or routing key is only known at run time.
//!
//! # Exchanges that need care
//!
//! A client's sends share one channel, and the broker closes it when a message goes to an exchange that
//! has been deleted. That can duplicate other sends, so use a second client for exchanges that come and
//! go.
//!
//! Sends are `mandatory` by default. The delayed-message plugin does not support that, so set
//! `allow_unroutable` for its exchanges.
//!
//! # Order
//!
//! The messages that one task sends stay in order for as long as the publishing channel lasts. If a
//! missing or forbidden exchange closes it, the other unconfirmed messages are sent again, one by one
//! and in order.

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
