//! Table names.

use std::fmt;

use acemq::{Error, ErrorKind, Result};

/// Leaves room for index suffixes, because PostgreSQL truncates names at 63 bytes.
const MAX_NAME: usize = 50;

/// A table's name and schema, both plain identifiers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    schema: Option<String>,
    name: String,
}

impl Table {
    pub(crate) fn new(name: &str) -> Self {
        Self { schema: None, name: name.to_owned() }
    }

    pub(crate) fn set_name(&mut self, name: &str) -> Result<()> {
        self.name = plain_identifier("table", name)?;
        Ok(())
    }

    pub(crate) fn set_schema(&mut self, schema: &str) -> Result<()> {
        self.schema = Some(plain_identifier("schema", schema)?);
        Ok(())
    }

    /// A table in the same schema, with `suffix` appended to the name.
    pub(crate) fn with_suffix(&self, suffix: &str) -> Self {
        Self { schema: self.schema.clone(), name: format!("{}{suffix}", self.name) }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn schema(&self) -> Option<&str> {
        self.schema.as_deref()
    }

    /// The quoted schema and a dot, or an empty string.
    pub(crate) fn prefix(&self, quote: char) -> String {
        self.schema.as_ref().map(|schema| format!("{quote}{schema}{quote}.")).unwrap_or_default()
    }

    /// The qualified name, quoted so that its case is preserved.
    pub(crate) fn quoted(&self, quote: char) -> String {
        format!("{}{quote}{}{quote}", self.prefix(quote), self.name)
    }
}

/// Unquoted, for messages: `shop.acemq_outbox`.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{schema}.{}", self.name),
            None => f.write_str(&self.name),
        }
    }
}

fn plain_identifier(what: &str, name: &str) -> Result<String> {
    let plain = name.len() <= MAX_NAME
        && name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if plain {
        return Ok(name.to_owned());
    }
    Err(Error::new(
        ErrorKind::Config,
        format!(
            "invalid {what} name {name:?}: not a plain identifier; use at most {MAX_NAME} \
             letters, digits and underscores, not starting with a digit"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    // promise: ID-14
    #[test]
    fn table_name_must_be_plain_identifier() {
        let mut table = Table::new("acemq_outbox");
        for name in ["", "1st", "a b", "a\"b", "a;b", "ä", "public.outbox", &"n".repeat(51)] {
            let error = table.set_name(name).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config, "{name}");
            assert!(table.set_schema(name).is_err(), "{name}");
        }
        table.set_name(&"n".repeat(50)).unwrap();
        table.set_name("_Outbox2").unwrap();
        table.set_schema("shop").unwrap();
        assert_eq!(table.quoted('"'), "\"shop\".\"_Outbox2\"");
        assert_eq!(table.to_string(), "shop._Outbox2");
    }
}
