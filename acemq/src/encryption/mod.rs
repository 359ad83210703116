//! End-to-end encryption of message bodies with AES-GCM.
//!
//! [`Encrypted`] wraps a codec and takes its keys from a [`Keyring`]. Each body carries its key ID,
//! so keys can be rotated while messages are in flight.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
//! use acemq::{Json, Queue, encryption::{Encrypted, Keyring}};
//!
//! let mq = acemq::connect("memory://encryption-module").await?;
//! mq.declare_queue(&Queue::new("notes")).await?;
//! let key = Keyring::generate_key()?; // in production, load it from a secret store
//! let codec = Encrypted::new(Json, Keyring::new("key-1", &key[..])?);
//! let publisher = mq.publisher::<String>("", "notes").codec(codec);
//! publisher.send(&"hello".to_owned()).await?;
//! # mq.close().await?;
//! # Ok(()) }
//! ```

mod codec;
mod frame;
mod keyring;
#[cfg(test)]
mod tests;

pub use self::{codec::Encrypted, keyring::Keyring};
