//! Schema registries.
//!
//! JSON events need no registry. Pass one to `Avro::registered`, and name that as the event's
//! [codec](crate::Connect::event_codec). Call the registry yourself only in a tool or a custom codec.
//!
//! A [`SchemaRegistry`] assigns each schema a permanent ID, which messages carry instead of the
//! schema. Publishers and consumers share one registry, and `acemq-sql` provides persistent ones.
//!
//! acemq's registries derive a new ID from the schema's text. A registry that lacks a schema
//! therefore does not know its ID, and the message is refused instead of misread.
//!
//! A new schema gets the ID of a given other one with a chance of one in a billion. Its registration
//! then fails with a `Config` error. Add a space to its text to give it another ID.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
//! use acemq::schema::{MemorySchemaRegistry, SchemaFormat, SchemaRegistry as _};
//!
//! let registry = MemorySchemaRegistry::new();
//! let schema = r#"{"type": "enum", "name": "Size", "symbols": ["S", "M"]}"#;
//! let id = registry.register("Size", &SchemaFormat::Avro, schema).await?;
//! assert_eq!(registry.by_id(id).await?.map(|found| found.version), Some(1));
//! # Ok(()) }
//! ```
//!
//! # Running a registry
//!
//! Lookups are cached, so an outage of the registry delays only messages with a new ID. Connect it to
//! the primary database, because a replica may not have a new ID yet. On SQLite, a registration waits
//! for any open transaction, so encode a sample event at startup or keep the registry in another file.
//!
//! IDs from AceMQ for Java and acemq 0.1 count from 1. They stay valid in their registry, but in another
//! one the same ID can name another schema, and the message can be misread.

mod cache;
mod memory;
mod registered;
mod shared;

use std::future::Future;

pub use self::{
    memory::MemorySchemaRegistry,
    registered::{RegisteredSchema, SchemaFormat, SchemaId},
    shared::SharedSchemaRegistry,
};
use crate::error::Result;

/// Assigns IDs to schemas and looks them up.
///
/// The methods can be implemented as `async fn`. An unavailable registry is an error, transient if
/// a retry can help. An unknown ID or subject is not an error. A cancelled call either registers
/// the schema or changes nothing.
///
/// An ID must never stand for two definitions, even in a copy of the registry or after a restore.
/// To ensure that, derive it from the [fingerprint](RegisteredSchema::fingerprint).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
/// use acemq::schema::{MemorySchemaRegistry, SchemaFormat, SchemaRegistry};
///
/// let registry = MemorySchemaRegistry::new(); // or acemq_sql::PostgresSchemaRegistry
/// let id = registry.register("shop.Order", &SchemaFormat::Avro, r#""string""#).await?;
/// assert_eq!(registry.register("shop.Order", &SchemaFormat::Avro, r#""string""#).await?, id);
///
/// let schema = registry.by_id(id).await?.unwrap();
/// assert_eq!((schema.definition.as_str(), schema.version), (r#""string""#, 1));
/// # Ok(()) }
/// ```
pub trait SchemaRegistry: Send + Sync + 'static {
    /// Registers a schema and returns its ID. Byte-identical definitions get the same ID across
    /// calls, processes and subjects.
    ///
    /// # Errors
    /// [`ErrorKind::Config`](crate::ErrorKind::Config) if the definition is registered in another
    /// format, or if another definition has its ID. Also errors from [`RegisteredSchema::check`]
    /// and the backend.
    fn register(
        &self,
        subject: &str,
        format: &SchemaFormat,
        definition: &str,
    ) -> impl Future<Output = Result<SchemaId>> + Send;

    /// Returns the schema with this ID, if any.
    fn by_id(&self, id: SchemaId) -> impl Future<Output = Result<Option<RegisteredSchema>>> + Send;

    /// Returns a subject's schemas, oldest first. Empty for an unknown subject.
    fn versions(&self, subject: &str)
    -> impl Future<Output = Result<Vec<RegisteredSchema>>> + Send;

    /// Returns a subject's newest schema. Defaults to the last of [`versions`](Self::versions).
    fn latest(
        &self,
        subject: &str,
    ) -> impl Future<Output = Result<Option<RegisteredSchema>>> + Send {
        async { Ok(self.versions(subject).await?.pop()) }
    }
}
