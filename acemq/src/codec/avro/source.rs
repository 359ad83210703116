//! Decodes bodies of one writer schema.

use std::{borrow::Cow, sync::Arc};

use apache_avro::types::Value;
use serde::de::DeserializeOwned;

use super::{
    any_value,
    data::{Data, Fault},
    definition::Definition,
    layout::ROOT,
    resolve::Resolution,
    typed,
};
use crate::{
    codec::{framed, redact},
    error::{Error, ErrorKind, Result},
    schema::SchemaId,
};

/// The schema that a codec reads with.
#[derive(Clone, Debug)]
pub(super) struct ReaderSchema {
    pub(super) definition: Arc<Definition>,
    /// Whether it is the codec's own schema, which the application has not set as a reader schema.
    /// That one supplies defaults and aliases to typed reads, but never refuses or drops anything.
    pub(super) is_implied: bool,
}

impl ReaderSchema {
    pub(super) fn explicit(definition: Definition) -> Self {
        Self { definition: Arc::new(definition), is_implied: false }
    }
}

#[derive(Debug)]
pub(super) struct WriterSource {
    writer: Arc<Definition>,
    /// Set if the reader schema differs from the writer schema.
    reader: Option<Reader>,
    /// The writer schema's registry ID, if any.
    id: Option<SchemaId>,
}

#[derive(Debug)]
struct Reader {
    schema: ReaderSchema,
    resolution: Resolution,
}

impl WriterSource {
    /// # Errors
    /// [`ErrorKind::Decode`] if the schemas are incompatible.
    pub(super) fn new(
        writer: Arc<Definition>,
        reader: Option<ReaderSchema>,
        id: Option<SchemaId>,
    ) -> Result<Self> {
        let reader = reader.filter(|reader| reader.definition.text != writer.text);
        let mut source = Self { writer, reader: None, id };
        let Some(schema) = reader else { return Ok(source) };
        match Resolution::new(&source.writer.layout, &schema.definition.layout) {
            Ok(resolution) => source.reader = Some(Reader { schema, resolution }),
            Err(_) if schema.is_implied => {}
            Err(fault) => {
                let text = format!("{}: {fault}", source.action(Some(&schema)));
                return Err(redact::quotes_no_data(Error::new(ErrorKind::Decode, text)).mismatch());
            }
        }
        Ok(source)
    }

    pub(super) fn read<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T> {
        let read = |reader| {
            let (definition, data) = self.resolved(body, reader)?;
            typed::read(&data, definition)
                .map_err(|(fault, field)| self.failed(body, None, fault, field))
        };
        let (first, second) = match &self.reader {
            Some(reader) if reader.schema.is_implied => match reader.resolution.is_lossy {
                // `T` may have what the resolution would drop.
                true => (None, Some(reader)),
                false => (Some(reader), None),
            },
            reader => return read(reader.as_ref()),
        };
        read(first).or_else(|error| read(second).map_err(|_| error))
    }

    pub(super) fn read_value(&self, body: &[u8]) -> Result<Value> {
        let reader = self.reader.as_ref().filter(|reader| !reader.schema.is_implied);
        let (definition, data) = self.resolved(body, reader)?;
        let mut data = Data::new(&data);
        let value = any_value::read(&mut data, &definition.layout, ROOT);
        let value = value.and_then(|value| data.end().map(|()| value));
        value.map_err(|fault| self.failed(body, None, fault, None))
    }

    /// Transcodes a datum to the reader schema, if any. Returns it with the schema that it now has.
    fn resolved<'a>(
        &'a self,
        body: &'a [u8],
        reader: Option<&'a Reader>,
    ) -> Result<(&'a Definition, Cow<'a, [u8]>)> {
        let Some(Reader { schema, resolution }) = reader else {
            return Ok((&self.writer, Cow::Borrowed(body)));
        };
        let mut data = Data::new(body);
        let resolved = resolution.run(&self.writer.layout, &mut data);
        let resolved = resolved
            .map_err(|fault| self.failed(body, Some(schema), fault, data.failed_field.take()))?;
        data.end().map_err(|fault| self.failed(body, None, fault, None))?;
        Ok((&schema.definition, Cow::Owned(resolved)))
    }

    fn failed(
        &self,
        body: &[u8],
        onto: Option<&ReaderSchema>,
        fault: Fault,
        field: Option<String>,
    ) -> Error {
        let action = self.action(onto);
        let error = |text| Error::new(ErrorKind::Decode, text);
        if !Data::is_well_formed(body, &self.writer.layout) {
            let fault = self.with_frame_hint(body, fault);
            return framed::mismatch_if_hinted(error(format!("{action}: {fault}")));
        }
        let field = field.map(|field| format!("field {field}: ")).unwrap_or_default();
        // The symbol or union branch that a fault names is the field's value.
        let expected = redact::expectation(&fault);
        let expected = expected.as_deref().unwrap_or("the reader has no counterpart of the value");
        let summary = format!("{action}: {field}{expected}");
        redact::with_summary(error(format!("{action}: {field}{fault}")), summary).mismatch()
    }

    /// Appends a hint if the body looks like a claim-check or encryption frame. The error is kept,
    /// because a datum can match by chance. A datum after a schema ID is never a frame.
    fn with_frame_hint(&self, body: &[u8], fault: Fault) -> Fault {
        match framed::hint(body).filter(|_| self.id.is_none()) {
            Some(hint) => format!("{fault}; {hint}"),
            None => fault,
        }
    }

    fn action(&self, onto: Option<&ReaderSchema>) -> String {
        let id = self.id.map(|id| format!(" (id {id})")).unwrap_or_default();
        let onto = onto.map(|onto| format!(" onto schema {}", onto.definition.name()));
        let name = self.writer.name();
        format!("cannot read the body with schema {name}{id}{}", onto.unwrap_or_default())
    }
}
