//! The claim-check pattern: store a large payload and publish its key.
//!
//! Brokers limit message size and copy each message to every bound queue. [`ClaimCheck`] wraps a
//! codec and moves large bodies to a [`ClaimCheckStore`]. Name it as an event's
//! [codec](crate::Connect::event_codec) in every service. Sends and records then store a large
//! payload, and subscriptions fetch it. They still decode ordinary messages.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{Event, Json, claim_check::{ClaimCheck, MemoryClaimCheckStore}};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Scanned(String);
//!
//! impl Event for Scanned {
//!     const EXCHANGE: &str = "documents";
//!     const TYPE: &str = "document.scanned";
//!     const CUSTOM_CODEC: bool = true;
//! }
//!
//! let store = MemoryClaimCheckStore::new(); // a shared directory or S3 outside of tests
//! let codec = ClaimCheck::new(Json, store.clone());
//! let mq = acemq::connect("memory://claim-check-module").event_codec::<Scanned>(codec).await?;
//!
//! let _record = mq.record(&Scanned("x".repeat(100_000))).await?;
//! assert_eq!(store.len(), 1);
//! # mq.close().await
//! # }
//! ```
//!
//! For a payload that is not an event, call `.codec(…)` on its publisher, consumer or pipeline.
//!
//! Stored payloads are never deleted automatically; see [cleanup](ClaimCheck#cleanup).
//!
//! # With an outbox
//!
//! An outbox record holds the encoded body, so the relay needs neither the store nor any encryption
//! keys.

mod checksum;
mod codec;
mod erased;
mod file;
mod frame;
mod key;
mod memory;
#[cfg(feature = "object-store")]
mod object;
mod root;
#[cfg(test)]
mod tests;

use std::future::Future;

use bytes::Bytes;

#[cfg(feature = "object-store")]
pub use self::object::ObjectClaimCheckStore;
pub use self::{
    codec::ClaimCheck, erased::SharedClaimCheckStore, file::FileClaimCheckStore,
    memory::MemoryClaimCheckStore,
};
use crate::{
    error::{Error, ErrorKind, Result},
    util::counted,
};

/// The default payload size limit, in bytes. Payloads are held in memory in full.
const DEFAULT_LARGEST_OBJECT: u64 = 1024 * 1024 * 1024;

/// Payload storage for [`ClaimCheck`].
///
/// The methods can be implemented as `async fn`. A payload is immutable and must be readable by
/// every consumer once `put` returns.
///
/// A key has 1 to 128 ASCII letters, digits, `.`, `_` or `-` and starts with a letter or digit.
/// Keys arrive in untrusted messages, so [`ClaimCheck`] rejects all others before calling the
/// store.
///
/// # Integrity
///
/// The built-in stores issue random version 8 UUIDs that contain a 62-bit checksum of the payload,
/// so reading a truncated or modified payload fails. Other keys, including those from other AceMQ
/// libraries, are read without verification. The checksum is not a signature; use encryption to
/// authenticate payloads.
///
/// # Examples
///
/// ```
/// use acemq::{Error, ErrorKind, Result, claim_check::ClaimCheckStore};
/// use bytes::Bytes;
///
/// /// Keeps payloads in a table of the application's.
/// struct Table;
/// # impl Table {
/// #     async fn insert(&self, _payload: Bytes) -> Result<i64> { Ok(7) }
/// #     async fn select(&self, _key: &str) -> Result<Option<Bytes>> { Ok(None) }
/// #     async fn remove(&self, _key: &str) -> Result<()> { Ok(()) }
/// # }
///
/// impl ClaimCheckStore for Table {
///     async fn put(&self, payload: Bytes) -> Result<String> {
///         Ok(self.insert(payload).await?.to_string())
///     }
///
///     async fn get(&self, key: &str) -> Result<Bytes> {
///         let row = self.select(key).await?; // a transient error here is retried
///         row.ok_or_else(|| Error::new(ErrorKind::NotFound, format!("cannot find row {key}")))
///     }
///
///     async fn delete(&self, key: &str) -> Result<()> {
///         self.remove(key).await
///     }
/// }
/// ```
pub trait ClaimCheckStore: Send + Sync + 'static {
    /// Stores a payload and returns a new key for [`get`](Self::get).
    ///
    /// # Errors
    /// [`ErrorKind::TooLarge`] if the store refuses this payload's size, which fails only its
    /// message. Transient errors are retried, which can leave an orphaned object.
    ///
    /// # Cancellation
    /// Dropping the future can leave an orphaned or partial object.
    fn put(&self, payload: Bytes) -> impl Future<Output = Result<String>> + Send;

    /// Returns exactly the bytes stored under `key`.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the object is known to be missing, [`ErrorKind::TooLarge`] if it
    /// exceeds the limit, and [`ErrorKind::Decode`] if it is corrupt. These park the message. Any
    /// other error counts as an outage of the store, which consumers wait for.
    fn get(&self, key: &str) -> impl Future<Output = Result<Bytes>> + Send;

    /// Deletes an object. A missing object is not an error.
    ///
    /// # Errors
    /// If the store is unavailable or refuses.
    fn delete(&self, key: &str) -> impl Future<Output = Result<()>> + Send;
}

/// The error for a payload over the store's size limit.
fn too_large(action: &str, bytes: u64, limit: u64) -> Error {
    Error::new(
        ErrorKind::TooLarge,
        format!(
            "cannot {action}: the payload has {}, over the limit of {limit}; raise \
             `largest_object` if memory allows",
            counted(bytes, "byte")
        ),
    )
}

/// The error for a payload that the volume or server refuses for its size.
fn refused_size(action: &str) -> Error {
    let text = format!("cannot {action}: it is too large for the storage; raise that size limit");
    Error::new(ErrorKind::TooLarge, text)
}

/// Allocates an empty buffer with this capacity. Returns an error instead of aborting.
fn buffer(action: &str, bytes: u64) -> Result<Vec<u8>> {
    let mut buffer = Vec::new();
    let reserved = usize::try_from(bytes).ok().map(|bytes| buffer.try_reserve_exact(bytes));
    match reserved {
        Some(Ok(())) => Ok(buffer),
        Some(Err(_)) | None => Err(Error::new(
            ErrorKind::TooLarge,
            format!("cannot {action}: not enough memory for {}", counted(bytes, "byte")),
        )),
    }
}

/// Runs file I/O or hashing on tokio's blocking pool.
async fn blocking<T: Send + 'static>(
    action: String,
    work: impl FnOnce(&str) -> Result<T> + Send + 'static,
) -> Result<T> {
    let doing = action.clone();
    tokio::task::spawn_blocking(move || work(&doing)).await.map_err(|cause| {
        Error::new(ErrorKind::Store, format!("cannot {action}: the blocking task failed"))
            .with_source(cause)
    })?
}
