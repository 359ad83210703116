//! Decodes bodies of one writer schema.

use std::{borrow::Cow, marker::PhantomData, sync::Arc};

use apache_avro::types::Value;
use serde::de::DeserializeOwned;

use super::{
    any_value,
    data::{Data, Fault},
    definition::Definition,
    extend::{self, Extension},
    layout::{Layout, ROOT, Shape, unqualified},
    matching::Aliases,
    resolve::Resolution,
    typed,
    union::similar,
    variants::MatchCache,
};
use crate::{
    codec::{framed, probe::Target, redact},
    error::{Error, ErrorKind, Result},
    schema::SchemaId,
};

/// The schema that a codec reads with.
#[derive(Clone, Debug)]
pub(super) struct ReaderSchema {
    pub(super) definition: Arc<Definition>,
    /// Whether it is the codec's own schema, which the application has not set as a reader schema.
    /// That one gives typed reads its aliases, defaults and logical types, but drops nothing.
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
    reading: Reading,
    /// The writer schema's registry ID, if any.
    id: Option<SchemaId>,
}

#[derive(Debug)]
enum Reading {
    /// There is no reader schema, or it is the writer's.
    AsWritten,
    Explicit(Conversion),
    Implied(Box<Implied>),
}

/// How a codec without a reader schema reads another schema than its own.
#[derive(Debug)]
struct Implied {
    /// To the own schema with all that the writer has beyond it.
    extended: Conversion,
    /// To the own schema alone.
    own: Conversion,
    /// Whether the writer's schema has another name.
    is_other_record: bool,
    has_other_scale: bool,
}

impl Implied {
    fn new(writer: &Layout, own: &Definition) -> Self {
        let Extension { layout, has_other_scale } = Extension::new(writer, &own.layout);
        let root = writer.shape(ROOT);
        let is_version =
            matches!(root, Shape::Union(_)) || extend::ALIASES.fits(root, own.layout.shape(ROOT));
        Self {
            extended: Conversion::new(writer, own.name(), layout, extend::ALIASES),
            own: Conversion::new(writer, own.name(), own.layout.clone(), extend::ALIASES),
            is_other_record: !is_version,
            has_other_scale,
        }
    }

    /// Whether the own schema describes the body or `T`, by their names.
    fn applies_to<T: DeserializeOwned>(&self) -> bool {
        let is_own = |name| similar(unqualified(&self.own.onto), unqualified(name));
        !self.is_other_record || Target::of(PhantomData::<T>).name.is_some_and(is_own)
    }
}

/// Transcodes the writer's data to another layout.
#[derive(Debug)]
struct Conversion {
    /// The reader schema's name.
    onto: String,
    layout: Layout,
    matches: MatchCache,
    resolution: Result<Resolution, Fault>,
}

impl Conversion {
    fn new(writer: &Layout, onto: &str, layout: Layout, aliases: Aliases) -> Self {
        let resolution = Resolution::new(writer, &layout, aliases);
        Self { onto: onto.to_owned(), layout, matches: MatchCache::default(), resolution }
    }
}

impl WriterSource {
    /// # Errors
    /// [`ErrorKind::Decode`] if an explicit reader schema is incompatible.
    pub(super) fn new(
        writer: Arc<Definition>,
        reader: Option<ReaderSchema>,
        id: Option<SchemaId>,
    ) -> Result<Self> {
        let reading = match reader.filter(|reader| reader.definition.text != writer.text) {
            None => Reading::AsWritten,
            Some(ReaderSchema { definition, is_implied: true }) => {
                Reading::Implied(Box::new(Implied::new(&writer.layout, &definition)))
            }
            Some(ReaderSchema { definition, .. }) => {
                let (onto, layout) = (definition.name(), definition.layout.clone());
                Reading::Explicit(Conversion::new(&writer.layout, onto, layout, Aliases::OfReader))
            }
        };
        let source = Self { writer, reading, id };
        if let Reading::Explicit(conversion) = &source.reading {
            source.resolution(conversion)?;
        }
        Ok(source)
    }

    pub(super) fn read<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T> {
        let failed = |(fault, field)| self.failed(body, None, fault, field);
        let read = |conversion: &Conversion| {
            let data = self.convert(body, conversion)?;
            typed::read(&data, &conversion.layout, &conversion.matches).map_err(failed)
        };
        match &self.reading {
            Reading::Explicit(conversion) => read(conversion),
            // `T` may refuse what the writer adds, such as a symbol for which there is a default.
            Reading::Implied(implied) if implied.applies_to::<T>() => {
                read(&implied.extended).or_else(|error| read(&implied.own).map_err(|_| error))
            }
            _ => typed::read(body, &self.writer.layout, &self.writer.matches).map_err(failed),
        }
    }

    pub(super) fn read_value(&self, body: &[u8]) -> Result<Value> {
        let read = |data: &[u8], layout: &Layout| {
            let mut data = Data::new(data);
            let value = any_value::read(&mut data, layout, ROOT);
            let value = value.and_then(|value| data.end().map(|()| value));
            value.map_err(|fault| self.failed(body, None, fault, data.failed_field))
        };
        let read_converted =
            |conversion: &Conversion| read(&self.convert(body, conversion)?, &conversion.layout);
        match &self.reading {
            Reading::Explicit(conversion) => read_converted(conversion),
            // A `Value` shows a time's unit, but not a decimal's scale.
            Reading::Implied(implied) if implied.has_other_scale && !implied.is_other_record => {
                read_converted(&implied.extended)?;
                read(body, &self.writer.layout)
            }
            _ => read(body, &self.writer.layout),
        }
    }

    fn convert<'a>(&self, body: &'a [u8], conversion: &Conversion) -> Result<Cow<'a, [u8]>> {
        let mut data = Data::new(body);
        let converted = self.resolution(conversion)?.run(&self.writer.layout, &mut data);
        let converted = converted.map_err(|fault| {
            self.failed(body, Some(conversion), fault, data.failed_field.take())
        })?;
        data.end().map_err(|fault| self.failed(body, None, fault, None))?;
        Ok(converted)
    }

    fn resolution<'a>(&self, conversion: &'a Conversion) -> Result<&'a Resolution> {
        conversion.resolution.as_ref().map_err(|fault| {
            let text = format!("{}: {fault}", self.action(Some(conversion)));
            redact::quotes_no_data(Error::new(ErrorKind::Decode, text)).mismatch()
        })
    }

    fn failed(
        &self,
        body: &[u8],
        onto: Option<&Conversion>,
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

    fn action(&self, onto: Option<&Conversion>) -> String {
        let id = self.id.map(|id| format!(" (id {id})")).unwrap_or_default();
        let onto = onto.map(|Conversion { onto, .. }| format!(" onto schema {onto}"));
        let name = self.writer.name();
        format!("cannot read the body with schema {name}{id}{}", onto.unwrap_or_default())
    }
}
