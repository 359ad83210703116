//! Per-key ordering across processes.
//!
//! Start with [`Subscribe::partitions`](crate::Subscribe::partitions), which needs no change to
//! publishers or handlers.
//!
//! [`Client::partitions`](crate::Client::partitions) is for publishers that choose the partition
//! themselves, which saves a hop and works with the other AceMQ libraries. A
//! [`PartitionedPublisher`] hashes each key to one of a fixed number of queues, and a
//! [`PartitionedConsumer`] handles each queue in order.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! let mq = acemq::connect("memory://partition-intro").await?;
//! let orders = mq.partitions("orders", 4).without_delivery_limit().await?;
//! let publisher = orders.publisher::<String>();
//! // The same key selects the same queue.
//! publisher.send("customer-42", &"placed".to_owned()).await?;
//! publisher.send("customer-42", &"paid".to_owned()).await?;
//! # mq.close().await
//! # }
//! ```

mod batch;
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
    batch::PartitionedBatchBuilder,
    consumer::{
        HaltedPartition, PartitionedConsumer, PartitionedConsumerBuilder, StartPartitionedConsumer,
    },
    declare::{DeclarePartitions, Partitions},
    publisher::PartitionedPublisher,
    subscription::SubscribePartitions,
};
