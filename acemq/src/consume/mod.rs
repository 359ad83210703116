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

mod batch;
mod batch_builder;
mod batch_size;
mod breaker;
mod builder;
mod component;
mod consumer;
mod control;
mod crashes;
mod dispatch;
mod group;
mod halt;
mod handover;
mod history;
mod isolation;
mod order;
mod order_builder;
mod presets;
mod rate;
mod redeliveries;
mod retry_wait;
pub mod router;
mod settings;
mod settle;
mod shared;
mod skip;
mod start;
mod subscription;
mod supervisor;
#[cfg(test)]
mod tests;
mod with_state;
mod worker;

pub use self::{
    batch_builder::{BatchBuilder, BatchWithState},
    builder::ConsumerBuilder,
    consumer::Consumer,
    group::{ConsumerGroup, StartConsumerGroup},
    order::HaltedKey,
    rate::RateLimit,
    router::Router,
    start::StartConsumer,
    with_state::WithState,
};
pub(crate) use self::{presets::Presets, settings::Settings};
pub use crate::{
    error::HandlerError,
    handler::{
        Ack, BatchClaim, BatchTransactionalStore, CommitError, ConsumerCounters, ConsumerState,
        KeyClaim, Message, Next, OnFailure, TransactionClaim, TransactionalStore,
    },
    interceptor::{ConsumeContext, ConsumeInterceptor, Settlement},
};
