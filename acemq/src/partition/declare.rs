//! Declaring the exchange and queues of a partition set.

use std::{
    fmt,
    future::{IntoFuture, ready},
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::{PartitionedConsumerBuilder, PartitionedPublisher, hash};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    retry::RetryPolicy,
    topology::{Exchange, NO_DELIVERY_LIMIT, Queue, Topology, check_names_of},
    util::BoxFuture,
};

/// A partitioned consumer needs one channel per partition, and the default `channel_max` is 2,047.
const MAX_PARTITIONS: u32 = 1_024;

/// The maximum number of concurrent queue declarations.
const CONCURRENT_DECLARES: usize = 16;

/// Declares partitions when awaited. Created by [`Client::partitions`].
#[must_use = "nothing is declared until this is awaited"]
pub struct DeclarePartitions {
    client: Client,
    name: String,
    count: u32,
    rust_only: bool,
    shared: bool,
    unlimited: bool,
    declares: bool,
}

/// A set of queues that preserves per-key order across processes. Created by
/// [`Client::partitions`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use acemq::Message;
///
/// let mq = acemq::connect("memory://partitions-example").await?;
/// let orders = mq.partitions("orders", 8).without_delivery_limit().await?;
///
/// let publisher = orders.publisher::<String>();
/// publisher.send("customer-42", &"placed".to_owned()).await?;
/// publisher.send("customer-42", &"paid".to_owned()).await?; // handled after the first
///
/// let consumer = orders
///     .consumer::<String>()
///     .start(async |message: Message<String>| {
///         println!("{}", message.payload());
///         Ok(())
///     })
///     .await?;
/// # while consumer.counters().acknowledged < 2 { tokio::task::yield_now().await; }
/// consumer.close().await?;
/// # mq.close().await
/// # }
/// ```
///
/// All messages with the same key go to one partition, `{name}.p{i}`. A single active consumer
/// handles each partition sequentially, and the broker fails over when it leaves.
///
/// **The partition count is fixed.** Another count would remap keys and silently break ordering, so
/// it is refused. To change it, use a new name. Alternatively stop the publishers, drain the
/// queues, delete them and `{name}.partitions`, and declare again.
#[derive(Clone)]
pub struct Partitions {
    pub(super) client: Client,
    pub(super) name: String,
    pub(super) count: u32,
    /// Whether every queue is known to have `x-single-active-consumer`.
    pub(super) single_active: bool,
    /// Whether consumers subscribe with priorities. That is unsafe with a delivery limit: if a
    /// channel closes during a handover and its last delivery exceeds the limit, RabbitMQ 4.2 keeps
    /// the dead consumer and later activates it, which stalls the queue.
    pub(super) spreads: bool,
}

impl Client {
    /// Declares `count` partitions if they do not exist. The count limits parallelism.
    ///
    /// This creates a direct exchange `{name}` and quorum queues `{name}.p{i}`, bound with `p{i}`,
    /// with their dead-letter queues. An empty queue, `{name}.partitions`, is declared first to
    /// record the count. Add [`without_delivery_limit`](DeclarePartitions::without_delivery_limit)
    /// unless other languages declare the same partitions.
    ///
    /// If the count is a power of two, names and hashing match the AceMQ libraries for other
    /// languages.
    ///
    /// # Errors
    /// * [`ErrorKind::Config`] for an empty name, a count outside 1 to 1,024, or one that is not a
    ///   power of two without [`rust_only`](DeclarePartitions::rust_only).
    /// * [`ErrorKind::Conflict`] if the existing count, exchange or queues differ.
    /// * [`ErrorKind::NotFound`] if they are missing and declaring is disabled.
    /// * [`ErrorKind::Refused`] without permission.
    ///
    /// # Cancellation
    /// Objects already declared remain; declaring again adds the rest.
    pub fn partitions(&self, name: impl Into<String>, count: u32) -> DeclarePartitions {
        DeclarePartitions {
            client: self.clone(),
            name: name.into(),
            count,
            rust_only: false,
            shared: false,
            unlimited: false,
            declares: true,
        }
    }
}

impl DeclarePartitions {
    /// Allows a count that is not a power of two. Other languages then map keys differently, so
    /// only Rust may publish.
    pub fn rust_only(mut self) -> Self {
        self.rust_only = true;
        self
    }

    /// Declares the queues without an effective delivery limit, so the broker does not skip a
    /// failing message however often the service restarts. From RabbitMQ 4.1.2, this also spreads
    /// the partitions over the consuming processes, which is only safe without that limit.
    ///
    /// Existing queues keep their limit, and a warning is logged. Lift it first, with the policy
    /// that `acemq doctor` prints. This cannot be combined with
    /// [`shared_with_family`](Self::shared_with_family).
    pub fn without_delivery_limit(mut self) -> Self {
        self.unlimited = true;
        self
    }

    /// Declares plain quorum queues as the Java library does, so either can declare first. They
    /// have no single active consumer, so only one process may consume. The broker drops messages
    /// that exceed the delivery limit.
    pub fn shared_with_family(mut self) -> Self {
        self.shared = true;
        self
    }

    /// Whether to declare missing objects. Default `true`. With `false`, for a service without
    /// configure permission, only the count is checked.
    pub fn declare(mut self, declare: bool) -> Self {
        self.declares = declare;
        self
    }

    async fn run(self) -> Result<Partitions> {
        self.check()?;
        let mut partitions = Partitions {
            client: self.client.clone(),
            name: self.name.clone(),
            count: self.count,
            single_active: false,
            spreads: self.unlimited,
        };
        if self.declares {
            partitions.declare_count_marker().await?;
            partitions.single_active = self.declare_all(&partitions).await?;
            partitions.spreads &= partitions.single_active;
            partitions.check_no_extra_partitions().await?;
            if !partitions.single_active && !self.shared {
                tracing::warn!(
                    partitions = partitions.name,
                    "the existing partition queues have no single active consumer; only one \
                     process may consume them"
                );
            }
        } else if !partitions.exist().await? {
            return Err(self.error(
                ErrorKind::NotFound,
                "they do not exist; declare them first, or remove `declare(false)`",
            ));
        }
        Ok(partitions)
    }

    fn check(&self) -> Result<()> {
        let count = self.count;
        let fault = if self.name.is_empty() {
            "the name is empty".to_owned()
        } else if self.shared && self.unlimited {
            "`shared_with_family()` queues cannot have the argument that `without_delivery_limit()` \
             sets; lift their limit with a policy instead"
                .to_owned()
        } else if count == 0 || count > MAX_PARTITIONS {
            format!("the count must be from 1 to {MAX_PARTITIONS}")
        } else if !count.is_power_of_two() && !self.rust_only {
            let power = count.next_power_of_two();
            format!(
                "{count} is not a power of two, so AceMQ libraries in other languages would map \
                 keys differently; use {power}, or `rust_only()` if only Rust publishes"
            )
        } else {
            let last = format!("{}.p{}", self.name, count - 1);
            return check_names_of(&last, &RetryPolicy::none());
        };
        Err(self.error(ErrorKind::Config, &fault))
    }

    /// Declares partition 0 last, so its existence implies that all partitions exist. Returns
    /// whether every queue has a single active consumer.
    async fn declare_all(&self, partitions: &Partitions) -> Result<bool> {
        self.client.declare(&Exchange::direct(&*self.name).into()).await?;
        let others = stream::iter(1..self.count)
            .map(|partition| self.declare_one(partitions, partition))
            .buffer_unordered(CONCURRENT_DECLARES)
            .try_fold(true, |all, one| ready(Ok(all && one)))
            .await?;
        Ok(self.declare_one(partitions, 0).await? && others)
    }

    async fn declare_one(&self, partitions: &Partitions, partition: u32) -> Result<bool> {
        let name = partitions.queue(partition);
        let queue = Queue::new(&*name);
        let single_active = if self.shared {
            self.try_declare(queue).await?;
            false
        } else {
            let limited = queue.dead_letters().single_active_consumer();
            let unlimited = limited.clone().delivery_limit(NO_DELIVERY_LIMIT);
            // Another service may have declared the partitions with `without_delivery_limit`.
            !self.unlimited && self.try_declare(limited).await?
                || self.try_declare(unlimited).await?
        };
        let bound = Topology::new().bind(name, &*self.name, routing_key(partition));
        self.client.declare(&bound).await?;
        Ok(single_active)
    }

    /// Returns `false` if the queue exists with other arguments, such as another library's.
    async fn try_declare(&self, queue: Queue) -> Result<bool> {
        match self.client.declare(&queue.into()).await {
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(false),
            declared => declared.map(|()| true),
        }
    }

    fn error(&self, kind: ErrorKind, why: &str) -> Error {
        Error::new(kind, format!("cannot declare partitions of {:?}: {why}", self.name))
    }
}

impl Partitions {
    /// The name of the partition set.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The number of partitions.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count
    }

    /// The queue of a partition.
    #[must_use]
    pub fn queue(&self, partition: u32) -> String {
        format!("{}.p{partition}", self.name)
    }

    /// The partition of a key, which may be empty.
    #[must_use]
    pub fn of(&self, key: &str) -> u32 {
        hash::partition_of(key, self.count)
    }

    /// Creates a publisher that sends `T` as JSON, partitioned by key.
    pub fn publisher<T>(&self) -> PartitionedPublisher<T> {
        PartitionedPublisher::new(self)
    }

    /// Creates a builder for a consumer of all partitions.
    pub fn consumer<T>(&self) -> PartitionedConsumerBuilder<T> {
        PartitionedConsumerBuilder::new(self)
    }
}

pub(super) fn routing_key(partition: u32) -> String {
    format!("p{partition}")
}

impl IntoFuture for DeclarePartitions {
    type Output = Result<Partitions>;
    type IntoFuture = BoxFuture<'static, Result<Partitions>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for DeclarePartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeclarePartitions")
            .field("name", &self.name)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Partitions")
            .field("name", &self.name)
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}
