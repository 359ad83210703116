//! End-to-end encryption of message bodies with AES-GCM.
//!
//! [`Encrypted`] wraps a codec and takes its keys from a [`Keyring`]. Name it as an event's
//! [codec](crate::Connect::event_codec), and mark the event as [`confidential!`](crate::confidential).
//! The client then encrypts that event wherever it sends or records it, and its subscriptions decrypt
//! it. Each body carries its key ID, so keys can be rotated while messages are in flight.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use acemq::{Event, Json, encryption::{Encrypted, Keyring}};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! #[serde(remote = "Self")]
//! struct Diagnosed(String);
//!
//! impl Event for Diagnosed {
//!     const EXCHANGE: &str = "clinic";
//!     const TYPE: &str = "patient.diagnosed";
//!     acemq::confidential!(Diagnosed);
//! }
//!
//! let key = Keyring::generate_key()?; // in production, load it from a secret store
//! let codec = Encrypted::new(Json, Keyring::new("key-1", &key[..])?);
//! let mq = acemq::connect("memory://encryption-module").event_codec::<Diagnosed>(codec).await?;
//!
//! let record = mq.record(&Diagnosed("influenza".to_owned())).await?;
//! assert_eq!(record.content_type(), "application/vnd.acemq.encrypted");
//! # mq.close().await
//! # }
//! ```
//!
//! For a payload that is not an event, call `.codec(…)` on its publisher, consumer or pipeline.

mod codec;
mod frame;
mod keyring;
#[cfg(test)]
mod tests;

pub use self::{codec::Encrypted, keyring::Keyring};
