//! Consuming messages, with retries, dead-lettering and ordering.
//!
//! [`Client::consumer`](crate::Client::consumer) returns a [`ConsumerBuilder`]. The consumer
//! decodes each delivery, runs your handler and acknowledges on success. A failed message follows
//! the [`RetryPolicy`](crate::RetryPolicy) and then moves to `{queue}.dlq`; an undecodable one
//! moves to `{queue}.parked`. The original is acknowledged only after the broker confirms the copy.
//!
//! Delivery is at least once. Use [`ConsumerBuilder::idempotent`] or
//! [`ConsumerBuilder::start_in_transaction`] to deduplicate.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{Message, Queue};
//!
//! let mq = acemq::connect("memory://consume-intro").await?;
//! mq.declare_queue(&Queue::new("orders").dead_letters()).await?;
//! let consumer = mq
//!     .consumer::<String>("orders")
//!     .start(async |order: Message<String>| {
//!         println!("received {}", order.payload());
//!         Ok(())
//!     })
//!     .await?;
//! mq.send_to_queue("orders", "o-1").await?;
//! consumer.close().await?;
//! # mq.close().await
//! # }
//! ```

mod ack;
mod answer;
mod attempt;
mod builder;
mod claim;
mod confirmations;
mod consumer;
mod control;
mod copies;
mod counters;
mod destination;
mod group;
mod handle;
mod host;
mod in_order;
mod interceptor;
mod key;
mod message;
mod moving;
mod onward;
mod order;
mod outage;
mod pacing;
mod part;
mod place;
mod responder;
mod runtime;
mod settle;
mod start;
#[cfg(test)]
mod tests;
mod transaction;
mod transactional;
mod work;
mod worker;

pub use self::{
    ack::{Ack, HandlerError},
    builder::ConsumerBuilder,
    consumer::{Consumer, ConsumerState},
    counters::ConsumerCounters,
    group::{ConsumerGroup, StartConsumerGroup},
    interceptor::{ConsumeContext, ConsumeInterceptor, Settlement},
    message::Message,
    order::{HaltedKey, OnFailure},
    responder::{Responder, ResponderCounters, StartResponder},
    start::StartConsumer,
    transaction::{CommitError, TransactionClaim, TransactionalStore},
};
pub(crate) use self::{
    claim::answer,
    handle::{
        Judged, Verdict, decode, failed, intercept, panic_text, payload_of, unharmed, within_limits,
    },
    host::{Ask, Host},
    interceptor::after_handle,
    message::{Received, stream_offset},
    moving::{Moved, Mover, Way},
    order::Then,
    part::{condition, running, stranded},
    runtime::{FIRST_PAUSE, GRACE, LONGEST_PAUSE},
    transactional::InTransaction,
};
pub(crate) use self::{copies::for_queue, destination::Destination};
