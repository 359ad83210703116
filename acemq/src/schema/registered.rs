//! Schema IDs, formats and records.

use std::{fmt, num::NonZeroU32};

use crate::{
    error::{Error, ErrorKind, Result},
    util::sha256_hex,
};

/// The column widths, in characters, of the table that all AceMQ libraries share.
const MAX_SUBJECT: usize = 255;
const MAX_FORMAT: usize = 32;

/// The lowest ID that a definition yields. AceMQ for Java and acemq 0.1 count theirs from 1, and the
/// shared column ends below 2^31.
const FIRST_DERIVED_ID: NonZeroU32 = NonZeroU32::new(1 << 30).unwrap();

/// A schema's ID, which is never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SchemaId(NonZeroU32);

impl SchemaId {
    /// Creates an ID. Returns `None` for 0.
    #[must_use]
    pub fn new(id: u32) -> Option<Self> {
        NonZeroU32::new(id).map(Self)
    }

    /// Returns the ID of a new schema: 2^30 plus the first 30 bits of its fingerprint. For
    /// `acemq-sql`.
    #[doc(hidden)]
    #[must_use]
    pub fn of(definition: &str) -> Self {
        let fingerprint = RegisteredSchema::fingerprint(definition);
        let digits = fingerprint.chars().take(8).filter_map(|digit| digit.to_digit(16));
        let bits = digits.fold(0, |bits, digit| (bits << 4) | digit);
        Self(FIRST_DERIVED_ID | (bits >> 2))
    }

    /// Returns the ID as a number.
    #[must_use]
    pub fn get(self) -> u32 {
        self.0.get()
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The language that a schema is written in.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SchemaFormat {
    /// `avro`.
    Avro,
    /// `protobuf`.
    Protobuf,
    /// `json-schema`.
    JsonSchema,
    /// Any other, at most 32 characters.
    Other(String),
}

impl SchemaFormat {
    /// The format's name in a registry.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Avro => "avro",
            Self::Protobuf => "protobuf",
            Self::JsonSchema => "json-schema",
            Self::Other(name) => name,
        }
    }
}

impl From<&str> for SchemaFormat {
    fn from(name: &str) -> Self {
        match name {
            "avro" => Self::Avro,
            "protobuf" => Self::Protobuf,
            "json-schema" => Self::JsonSchema,
            other => Self::Other(other.to_owned()),
        }
    }
}

impl fmt::Display for SchemaFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A schema that has an id.
#[non_exhaustive]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisteredSchema {
    /// The permanent ID.
    pub id: SchemaId,
    /// The subject; for Avro, the record's full name.
    pub subject: String,
    /// The language of the definition.
    pub format: SchemaFormat,
    /// The schema's text, as it was registered.
    pub definition: String,
    /// The version within the subject, from 1.
    pub version: u32,
}

impl RegisteredSchema {
    /// Creates a record, for use in custom registries.
    #[must_use]
    pub fn new(
        id: SchemaId,
        subject: impl Into<String>,
        format: SchemaFormat,
        definition: impl Into<String>,
        version: u32,
    ) -> Self {
        Self { id, subject: subject.into(), format, definition: definition.into(), version }
    }

    /// Returns the SHA-256 of a definition in lower-case hex, as all AceMQ libraries compute it.
    /// Whitespace is significant.
    #[must_use]
    pub fn fingerprint(definition: &str) -> String {
        sha256_hex(definition.as_bytes())
    }

    /// Validates a registration. Every registry calls this first, so that all apply the same
    /// limits.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] for an empty subject, format or definition. [`ErrorKind::TooLarge`]
    /// for a subject over 255 characters or a format over 32. [`ErrorKind::Encode`] for U+0000,
    /// which text columns cannot store.
    pub fn check(subject: &str, format: &SchemaFormat, definition: &str) -> Result<()> {
        let format = format.as_str();
        let parts = [
            ("subject", subject, MAX_SUBJECT),
            ("format", format, MAX_FORMAT),
            ("definition", definition, usize::MAX),
        ];
        for (part, text, most) in parts {
            let (kind, fault) = if text.is_empty() {
                (ErrorKind::Config, "is empty".to_owned())
            } else if text.contains('\0') {
                (ErrorKind::Encode, "contains U+0000, which text columns cannot store".to_owned())
            } else if text.chars().count() > most {
                (ErrorKind::TooLarge, format!("has more than {most} characters"))
            } else {
                continue;
            };
            let message =
                format!("cannot register a schema of subject {subject:?}: its {part} {fault}");
            return Err(Error::new(kind, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprint_hashes_exact_bytes() {
        assert_eq!(
            RegisteredSchema::fingerprint("abc"),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert_ne!(RegisteredSchema::fingerprint("abc "), RegisteredSchema::fingerprint("abc"));
    }

    #[test]
    fn invalid_subject_format_or_definition_is_rejected() {
        let check = |subject: &str, format: &str, definition: &str| {
            RegisteredSchema::check(subject, &format.into(), definition)
                .map_err(|error| error.kind())
        };
        assert_eq!(check(&"ü".repeat(255), &"f".repeat(32), "d"), Ok(()));
        assert_eq!(check("", "avro", "d"), Err(ErrorKind::Config));
        assert_eq!(check("s", "", "d"), Err(ErrorKind::Config));
        assert_eq!(check("s", "avro", ""), Err(ErrorKind::Config));
        assert_eq!(check(&"s".repeat(256), "avro", "d"), Err(ErrorKind::TooLarge));
        assert_eq!(check("s", &"f".repeat(33), "d"), Err(ErrorKind::TooLarge));
        assert_eq!(check("s", "avro", "d\0"), Err(ErrorKind::Encode));
    }

    #[test]
    fn schema_format_names_round_trip() {
        for format in [SchemaFormat::Avro, SchemaFormat::Protobuf, SchemaFormat::JsonSchema] {
            assert_eq!(SchemaFormat::from(format.as_str()), format);
        }
        assert_eq!(SchemaFormat::from("thrift"), SchemaFormat::Other("thrift".to_owned()));
        assert_eq!(SchemaId::new(0), None);
    }
}
