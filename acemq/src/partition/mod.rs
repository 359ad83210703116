//! Per-key ordering across processes.
//!
//! An [`ordered`](crate::Subscribe::ordered) subscription has one active replica. If that cannot
//! keep up, use [`Subscribe::partitions`](crate::Subscribe::partitions) instead. It divides the
//! [ordering keys](crate::Event::ordering_key) among several queues, and needs no change to
//! publishers or handlers.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{Event, Message, consume::Router};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct OrderPaid(u32);
//!
//! impl Event for OrderPaid {
//!     const EXCHANGE: &str = "orders";
//!     const TYPE: &str = "order.paid";
//!
//!     fn ordering_key(&self) -> Option<String> {
//!         Some(self.0.to_string())
//!     }
//! }
//!
//! async fn ship(order: Message<OrderPaid>) -> anyhow::Result<()> {
//!     println!("shipping order {}", order.payload().0);
//!     Ok(())
//! }
//!
//! let mq = acemq::connect("memory://partition-intro").await?;
//! let _shipping = mq.subscribe("shipping", Router::new().on_event(ship)).partitions(4).await?;
//! mq.send(&OrderPaid(1)).await?;
//! # mq.close().await
//! # }
//! ```
//!
//! # When to use `Client::partitions`
//!
//! A subscription forwards each message to its partition, which costs a confirmed publish. With
//! [`Client::partitions`](crate::Client::partitions), publishers choose the partition themselves.
//! That saves the forwarding, and works with the other AceMQ libraries. A [`PartitionedPublisher`]
//! hashes each key to one of a fixed number of queues, and a [`PartitionedConsumer`] handles each
//! queue in order, without a subscription's presets.
//!
//! # Differences from `ordered`
//!
//! The handler of a subscription with partitions gets the forwarded copy, which has the original's
//! body, headers and properties. These differ:
//!
//! | Setting | With partitions |
//! |---|---|
//! | A message's `expiration`, or the queue's `message_ttl` | The time starts again in the partition, so a message can live twice as long. If it expires there, it goes to the partition's `.dlq`. |
//! | `max_length` and `max_length_bytes` | The first queue and each partition have the whole limit. With `RejectPublish`, a full partition stops the forwarding, and sends fail once the first queue is full too. |
//! | Other arguments from `queue(…)` | Each partition gets them. |
//! | `priority` | It counts only within a partition. |
//! | `user_id` | It is removed, because the broker accepts only the forwarder's own user. |
//! | The delivery mode and message id | The copy is persistent, and gets an id if it had none. |
//! | `CC`, `x-death`, the delivery count and `redelivered()` | Those from the first queue are removed. A crash of the forwarder can repeat a message without marking it. |

mod consumer;
mod count;
mod declare;
mod forward;
mod hash;
mod publisher;
mod subscription;

#[doc(hidden)]
pub use self::hash::partition_of;
pub use self::{
    consumer::{HaltedPartition, PartitionedConsumer},
    declare::{DeclarePartitions, Partitions},
    publisher::PartitionedPublisher,
};
