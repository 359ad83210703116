//! Transactional outbox: publish a message only if a database transaction commits.
//!
//! Create an [`OutboxRecord`] before the transaction, then add it within the transaction through a
//! store from `acemq-sql`. An [`OutboxRelay`] publishes committed records and marks each one after
//! the broker has routed and confirmed it.
//!
//! Delivery is at least once. After a crash between publishing and marking, the record is published
//! again with the same message id, which an [`idempotent`](crate::ConsumerBuilder::idempotent)
//! consumer deduplicates.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{OutboxRelay, Queue, outbox::MemoryOutboxStore};
//!
//! let mq = acemq::connect("memory://outbox-module").await?;
//! mq.declare_queue(&Queue::new("orders")).await?;
//!
//! let orders = mq.publisher::<String>("", "orders");
//! let record = orders.record(&"order-1".to_owned()).await?;
//! let outbox = MemoryOutboxStore::new();
//! outbox.add(&record); // a SQL store also takes your transaction
//!
//! let relay = OutboxRelay::builder(&mq, outbox).build(); // `start()` runs it in the background
//! assert_eq!(relay.drain().await?, 1);
//! mq.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! [`RelayOrder`] describes the ordering guarantees. [`Maintenance`](crate::Maintenance) purges
//! published records. To support another database, see [`store`].

mod due;
mod erased;
mod json;
mod lock;
mod memory;
mod order;
mod record;
pub(crate) mod recurring;
mod relay;
mod sample;
mod signal;
pub mod store;
#[doc(hidden)]
pub mod timer;
mod traits;
mod transactional;

#[doc(hidden)]
pub use self::store::{
    ClaimRequest, ClaimedRecord, FailedRecord, OutboxSignal, RecordClaim, RelayLock, StoredRecord,
};
pub use self::{
    erased::SharedOutboxStore,
    memory::MemoryOutboxStore,
    order::RelayOrder,
    record::OutboxRecord,
    relay::{OutboxRelay, OutboxRelayBuilder, RelayState},
    sample::OutboxSample,
    traits::{Discard, OutboxCounts, OutboxStore, StuckRecord},
    transactional::TransactionalOutbox,
};
