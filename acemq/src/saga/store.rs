//! Traits and types for implementing a durable saga store.
//!
//! Applications normally use `acemq_sql::SqlSagaStore` and do not need this module. To support
//! another database, implement [`SagaStore`]. Add [`TransactionalSagaStore`] for transactional
//! steps, and [`JoinsTransaction`] to create instances in the caller's transaction.
//!
//! A store must fence writes, so that only the current claim can change an instance:
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use std::time::Duration;
//! use acemq::saga::store::{NewSaga, SagaClaim, SagaNext, SagaStore, SagaWrite};
//! use acemq::saga::{MemorySagaStore, SagaStatus};
//!
//! let store = MemorySagaStore::new();
//! let new = NewSaga::new("order/o-1", "order", "fingerprint", "{}");
//! let claimed = store.insert(&new, Duration::from_secs(60)).await?.expect("the key is new");
//!
//! let done = SagaWrite::new(SagaStatus::Completed, "{}", SagaNext::Never);
//! assert!(!store.write(&SagaClaim::new("order/o-1", "stale token"), &done).await?);
//! assert!(store.write(&claimed.claim, &done).await?);
//! # Ok(()) }
//! ```

pub use super::durable::{
    ClaimedSaga, JoinsTransaction, NewSaga, SagaClaim, SagaNext, SagaQuery, SagaStore, SagaWrite,
    StoredSaga, TransactionalSagaStore,
};
