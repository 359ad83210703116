//! Decoding with schemas from a registry.

use std::{collections::BTreeMap, fmt, sync::Arc};

use apache_avro::AvroSchema;
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::{
    Decode, REGISTRY_TIMEOUT,
    definition::Definition,
    frame,
    source::{ReaderSchema, WriterSource},
    values::AvroValues,
};
use crate::{
    codec::redact::quotes_no_data,
    error::{Error, ErrorKind, Result},
    runtime::store_call::with_retries,
    schema::{RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry, SharedSchemaRegistry},
    util::sync::Mutex,
};

/// Decodes Avro by looking up each body's schema ID in a registry. Cheap to clone; clones share the
/// schema cache.
///
/// An unknown ID is a permanent error, and the message is parked. A registry failure is transient,
/// and the consumer waits for the registry.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> acemq::Result<()> {
/// use acemq::{codec::{Avro, AvroReader, Decode, Encode}, schema::MemorySchemaRegistry};
///
/// let registry = MemorySchemaRegistry::new();
/// let schema = r#"{"type": "record", "name": "shop.Order", "fields": [
///     {"name": "id", "type": "string"}]}"#;
///
/// #[derive(serde::Serialize, serde::Deserialize, Debug, PartialEq)]
/// struct Order { id: String }
///
/// let order = Order { id: "o-1".to_owned() };
/// let body = Avro::registered(schema, registry.clone())?.encode(&order).await?;
///
/// let reader = AvroReader::new(registry);
/// let read: Order = reader.decode(body, Some("application/vnd.acemq.avro")).await?;
/// assert_eq!(read, order);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct AvroReader {
    registry: SharedSchemaRegistry,
    onto: Option<ReaderSchema>,
    sources: Arc<Mutex<BTreeMap<SchemaId, Arc<WriterSource>>>>,
}

impl AvroReader {
    /// Creates a reader for `registry`.
    pub fn new(registry: impl SchemaRegistry) -> Self {
        Self::sharing(SharedSchemaRegistry::new(registry))
    }

    /// Returns the schema ID of a body without decoding it. Check the content type first: other
    /// formats can start with the same bytes.
    ///
    /// ```
    /// use acemq::{codec::AvroReader, schema::SchemaId};
    ///
    /// assert_eq!(AvroReader::schema_id_of(b"\0\0\0\0\x07\x06abc"), SchemaId::new(7));
    /// assert_eq!(AvroReader::schema_id_of(b"{}"), None);
    /// ```
    #[must_use]
    pub fn schema_id_of(body: &[u8]) -> Option<SchemaId> {
        SchemaId::new(frame::schema_id(body)?)
    }

    pub(super) fn sharing(registry: SharedSchemaRegistry) -> Self {
        Self { registry, onto: None, sources: Arc::default() }
    }

    /// Sets the reader schema, as JSON. By default, only the writer schema is used.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the schema is invalid, or if a field's alias is another field's name.
    pub fn reader(self, schema: &str) -> Result<Self> {
        self.read_onto(Definition::parse(schema)?)
    }

    /// Like [`reader`](Self::reader), with the schema of `T`.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if the derived schema is invalid.
    pub fn reader_for<T: AvroSchema>(self) -> Result<Self> {
        self.read_onto(Definition::of::<T>()?)
    }

    /// Converts this codec into one for dynamically typed values.
    #[must_use]
    pub fn values(self) -> AvroValues<Self> {
        AvroValues::new(self)
    }

    fn read_onto(self, reader: Definition) -> Result<Self> {
        reader.check_as_reader()?;
        Ok(self.onto(ReaderSchema::explicit(reader)))
    }

    pub(super) fn onto(self, reader: ReaderSchema) -> Self {
        Self { registry: self.registry, onto: Some(reader), sources: Arc::default() }
    }

    /// Returns a body's decoder and its datum.
    pub(super) async fn source(&self, body: &Bytes) -> Result<(Arc<WriterSource>, Bytes)> {
        let (id, data) = frame::split(body)?;
        let Some(id) = SchemaId::new(id) else { return Err(unknown(id)) };
        if let Some(source) = self.sources.lock().get(&id) {
            return Ok((Arc::clone(source), data));
        }
        let action = format!("look up schema {id} of an Avro body");
        let registered = with_retries(&action, REGISTRY_TIMEOUT, || self.registry.by_id(id)).await;
        let registered = registered.map_err(|cause| {
            // No registry failure is the message's fault, so all are transient.
            let text = format!(
                "cannot read a registered Avro body: registry lookup of schema {id} failed: {cause}"
            );
            Error::new(ErrorKind::Store, text).with_quoted_source(cause)
        })?;
        let source = self.source_of(&registered.ok_or_else(|| unknown(id.get()))?)?;
        self.sources.lock().insert(id, Arc::clone(&source));
        Ok((source, data))
    }

    fn source_of(&self, schema: &RegisteredSchema) -> Result<Arc<WriterSource>> {
        let RegisteredSchema { id, format, subject, version, definition } = schema;
        let refused = |fault: String| {
            let action = "cannot read a registered Avro body: its schema";
            let which = format!("{id} (subject {subject:?}, version {version})");
            Error::new(ErrorKind::Decode, format!("{action}, {which}, {fault}"))
        };
        if *format != SchemaFormat::Avro {
            let fault = format!("has format {format}; use a codec for that format");
            return Err(quotes_no_data(refused(fault)));
        }
        let definition = Definition::parse_writer(definition).map_err(|cause| {
            let fault =
                "is invalid; fix it in the registry, restart this consumer and replay the message";
            refused(fault.to_owned()).with_source(cause)
        })?;
        Ok(Arc::new(WriterSource::new(Arc::new(definition), self.onto.clone(), Some(*id))?))
    }
}

fn unknown(id: u32) -> Error {
    quotes_no_data(Error::new(
        ErrorKind::Decode,
        format!(
            "cannot read a registered Avro body: this registry has no schema {id}; check that the \
             publisher does not use another registry, or register its schema in this one"
        ),
    ))
}

impl<T: DeserializeOwned + Send> Decode<T> for AvroReader {
    fn accepts(&self, content_type: Option<&str>) -> bool {
        content_type.is_some_and(frame::is_registered)
    }

    fn native_type(&self) -> Option<&str> {
        Some(frame::REGISTERED)
    }

    fn decompression_limit(&self, _content_type: Option<&str>) -> Option<usize> {
        Some(crate::codec::DECOMPRESSION_LIMIT)
    }

    async fn decode(&self, body: Bytes, _content_type: Option<&str>) -> Result<T> {
        let (source, data) = self.source(&body).await?;
        source.read(&data)
    }
}

impl fmt::Debug for AvroReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AvroReader")
            .field("onto", &self.onto.as_ref().map(|onto| onto.definition.name()))
            .finish_non_exhaustive()
    }
}
