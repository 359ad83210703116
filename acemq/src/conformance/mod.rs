//! The test suite that every inbox and outbox must pass. It needs your database, but no broker.
//!
//! Each function runs the cases of one trait, and stops at the first that fails. For a client of the
//! portable stores, `portable` runs all of them. Use tables that nothing else uses: the cases purge
//! rows, claim every record, and leave rows behind.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{conformance, idempotency::MemoryIdempotencyStore, outbox::MemoryOutboxStore};
//!
//! let inbox = MemoryIdempotencyStore::new();
//! conformance::idempotency(|lifetime| inbox.clone().lease(lifetime).retention(lifetime)).await?;
//!
//! let outbox = MemoryOutboxStore::new();
//! conformance::outbox(&outbox, async |record| Ok(outbox.try_add(record)?)).await
//! # }
//! ```
//!
//! The suite includes the provided methods that protect messages, so it also fails for a wrapper
//! that does not forward them. It does not cover batches, ordered claims, or whether a commit
//! survives a crash of the database.

mod case;
mod idempotency;
mod outbox;
#[cfg(feature = "portable")]
mod portable;
mod transactional;

#[cfg(feature = "portable")]
pub use self::portable::portable;
pub use self::{idempotency::idempotency, outbox::outbox, transactional::transactional};
