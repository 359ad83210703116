//! Schemas and values, and their resolution as the Avro specification describes it. Nothing here
//! uses the library.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Type {
    Null,
    Int,
    Long,
    Double,
    Text,
    /// With the name of its logical type.
    Time(&'static str),
    /// With its scale.
    Decimal(u8),
    /// A default is the first symbol.
    Enum {
        name: &'static str,
        symbols: Vec<&'static str>,
        has_default: bool,
    },
    List(Box<Self>),
    Union(Vec<Self>),
    Record(Record),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Record {
    pub(super) name: &'static str,
    pub(super) aliases: Vec<&'static str>,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) aliases: Vec<&'static str>,
    pub(super) of_type: Type,
    pub(super) has_default: bool,
}

/// A value. That of a union is the value of its branch.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Datum {
    Null,
    Integer(i64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    Symbol(&'static str),
    List(Vec<Self>),
    Record(&'static str, BTreeMap<&'static str, Self>),
}

impl Type {
    pub(super) fn schema(&self) -> Json {
        match self {
            Self::Null => json!("null"),
            Self::Int => json!("int"),
            Self::Long => json!("long"),
            Self::Double => json!("double"),
            Self::Text => json!("string"),
            Self::Time(unit) => json!({"type": "long", "logicalType": unit}),
            Self::Decimal(scale) => {
                json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": scale})
            }
            Self::Enum { name, symbols, has_default } => {
                let mut schema = json!({"type": "enum", "name": name, "symbols": symbols});
                if *has_default {
                    schema["default"] = json!(symbols[0]);
                }
                schema
            }
            Self::List(items) => json!({"type": "array", "items": items.schema()}),
            Self::Union(branches) => branches.iter().map(Self::schema).collect(),
            Self::Record(Record { name, aliases, fields }) => {
                let fields: Json = fields.iter().map(Field::schema).collect();
                json!({"type": "record", "name": name, "aliases": aliases, "fields": fields})
            }
        }
    }

    pub(super) fn is_optional(&self) -> bool {
        matches!(self, Self::Union(branches) if branches.contains(&Self::Null))
    }

    /// The default of a field of this type, in the schema and as a value.
    fn default(&self) -> (Json, Datum) {
        match self {
            Self::Null => (Json::Null, Datum::Null),
            Self::Int | Self::Long | Self::Time(_) => (json!(-1), Datum::Integer(-1)),
            Self::Double => (json!(-0.5), Datum::Double(-0.5)),
            Self::Text => (json!("none"), Datum::Text("none".to_owned())),
            Self::Decimal(_) => (json!("\u{1}"), Datum::Bytes(vec![1])),
            Self::Enum { symbols, .. } => (json!(symbols[0]), Datum::Symbol(symbols[0])),
            Self::List(_) => (json!([]), Datum::List(Vec::new())),
            Self::Union(branches) => branches[0].default(),
            Self::Record(Record { name, fields, .. }) => {
                let defaults = fields.iter().map(|field| (field.name, field.of_type.default()));
                let (json, values): (BTreeMap<_, _>, _) =
                    defaults.map(|(name, (json, value))| ((name, json), (name, value))).unzip();
                (json!(json), Datum::Record(name, values))
            }
        }
    }

    /// Returns the index and type of the branch that holds `value`, if this is a union.
    fn branch(&self, value: &Datum) -> Option<(usize, &Self)> {
        let Self::Union(branches) = self else { return None };
        branches.iter().enumerate().find(|(_, branch)| match (branch, value) {
            (Self::Record(record), Datum::Record(name, _)) => record.name == *name,
            _ => (**branch == Self::Null) == (*value == Datum::Null),
        })
    }

    /// Appends the binary encoding of a value of this type.
    pub(super) fn encode(&self, value: &Datum, out: &mut Vec<u8>) {
        if let Some((index, branch)) = self.branch(value) {
            put_long(index as i64, out);
            return branch.encode(value, out);
        }
        match (self, value) {
            (_, Datum::Null) => {}
            (_, Datum::Integer(number)) => put_long(*number, out),
            (_, Datum::Double(number)) => out.extend(number.to_le_bytes()),
            (_, Datum::Text(text)) => put_bytes(text.as_bytes(), out),
            (_, Datum::Bytes(bytes)) => put_bytes(bytes, out),
            (Self::Enum { symbols, .. }, Datum::Symbol(symbol)) => {
                put_long(symbols.iter().position(|it| it == symbol).unwrap() as i64, out);
            }
            (Self::List(of_type), Datum::List(items)) => {
                for item in items {
                    put_long(1, out);
                    of_type.encode(item, out);
                }
                put_long(0, out);
            }
            (Self::Record(record), Datum::Record(_, values)) => {
                for field in &record.fields {
                    field.of_type.encode(&values[field.name], out);
                }
            }
            _ => panic!("{value:?} is no {self:?}"),
        }
    }
}

impl Field {
    fn schema(&self) -> Json {
        let Self { name, aliases, of_type, has_default } = self;
        let mut schema = json!({"name": name, "aliases": aliases, "type": of_type.schema()});
        if *has_default {
            schema["default"] = of_type.default().0;
        }
        schema
    }
}

fn put_long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 128 {
        out.push((rest % 128 + 128) as u8);
        rest /= 128;
    }
    out.push(rest as u8);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_long(bytes.len() as i64, out);
    out.extend(bytes);
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Rules {
    Specification,
    /// What the manual adds without `.reader`: a writer's aliases count too, an `Option` field
    /// without a default may be missing, and a `long` may be small enough for an `int`.
    OwnSchema,
}

impl Rules {
    /// Returns what a reader gets for a value, or `None` if it must refuse it.
    pub(super) fn resolve(self, value: &Datum, writer: &Type, reader: &Type) -> Option<Datum> {
        if let Some((_, branch)) = writer.branch(value) {
            return self.resolve(value, branch, reader);
        }
        match (writer, reader, value) {
            // No union here has two branches that match one type.
            (_, Type::Union(branches), _) => {
                branches.iter().find_map(|branch| self.resolve(value, writer, branch))
            }
            (Type::Int, Type::Long, _) => Some(value.clone()),
            (Type::Int | Type::Long, Type::Double, Datum::Integer(number)) => {
                Some(Datum::Double(*number as f64))
            }
            (Type::Long, Type::Int, Datum::Integer(number)) => {
                (self == Self::OwnSchema && i32::try_from(*number).is_ok()).then(|| value.clone())
            }
            (Type::Enum { .. }, Type::Enum { symbols, has_default, .. }, Datum::Symbol(symbol)) => {
                let known = symbols.iter().find(|it| *it == symbol);
                known.or_else(|| has_default.then(|| &symbols[0])).map(|it| Datum::Symbol(it))
            }
            (Type::List(written), Type::List(wanted), Datum::List(items)) => {
                let items = items.iter().map(|item| self.resolve(item, written, wanted));
                items.collect::<Option<_>>().map(Datum::List)
            }
            (Type::Record(written), Type::Record(wanted), Datum::Record(_, values)) => {
                self.record(values, written, wanted)
            }
            _ => (writer == reader).then(|| value.clone()),
        }
    }

    fn record(
        self,
        values: &BTreeMap<&str, Datum>,
        writer: &Record,
        reader: &Record,
    ) -> Option<Datum> {
        if !self.matches((writer.name, &writer.aliases), (reader.name, &reader.aliases)) {
            return None;
        }
        let read = |wanted: &Field| {
            let is_source = |written: &&Field| {
                self.matches((written.name, &written.aliases), (wanted.name, &wanted.aliases))
            };
            match writer.fields.iter().find(is_source) {
                Some(written) => {
                    self.resolve(&values[written.name], &written.of_type, &wanted.of_type)
                }
                None if wanted.has_default => Some(wanted.of_type.default().1),
                None => {
                    (self == Self::OwnSchema && wanted.of_type.is_optional()).then_some(Datum::Null)
                }
            }
        };
        let fields = reader.fields.iter().map(|field| Some((field.name, read(field)?)));
        Some(Datum::Record(reader.name, fields.collect::<Option<_>>()?))
    }

    /// Compares two names, each with its aliases.
    fn matches(self, written: (&str, &[&str]), wanted: (&str, &[&str])) -> bool {
        written.0 == wanted.0
            || wanted.1.contains(&written.0)
            || (self == Self::OwnSchema && written.1.contains(&wanted.0))
    }
}
