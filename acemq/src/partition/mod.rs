//! Per-key ordering across processes.
//!
//! [`Client::partitions`](crate::Client::partitions) declares a fixed number of queues. A
//! [`PartitionedPublisher`] hashes each key to one of them, and a [`PartitionedConsumer`] handles
//! each queue in order. Within a single process,
//! [`ordered_by_key`](crate::ConsumerBuilder::ordered_by_key) needs no extra queues.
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
mod hash;
mod publisher;

pub use self::{
    batch::PartitionedBatchBuilder,
    consumer::{
        HaltedPartition, PartitionedConsumer, PartitionedConsumerBuilder, StartPartitionedConsumer,
    },
    declare::{DeclarePartitions, Partitions},
    publisher::PartitionedPublisher,
};
