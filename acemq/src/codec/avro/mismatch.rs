//! Short errors for payloads that do not match their schema.
//!
//! apache-avro's errors contain the whole schema and sometimes the value.

use std::fmt::{self, Display};

use apache_avro::types::{Value, ValueKind};

use super::{
    data::Fault,
    layout::{Field, Layout, Record, Shape, TypeId},
};
use crate::util::counted;

/// Length limits for a path, a list of names and a third-party error.
const MAX_PATH_CHARS: usize = 120;
const MAX_LIST_BYTES: usize = 160;
const MAX_TEXT_CHARS: usize = 300;

/// The path to a value in a payload.
#[derive(Clone, Copy, Debug)]
pub(super) enum Path<'a> {
    /// The payload itself.
    Root,
    Field(&'a Self, &'a str),
    Item(&'a Self, usize),
    /// A map entry. Keys are payload data, so errors do not show them.
    Entry(&'a Self),
}

impl Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => f.write_str(name),
            Self::Field(of, name) => write!(f, "{of}.{name}"),
            Self::Item(of, number) => write!(f, "{of}[{number}]"),
            Self::Entry(of) => write!(f, "{of}[…]"),
        }
    }
}

/// Formats a path for an error. A long path is truncated at its start.
pub(super) fn describe_path(path: Path<'_>) -> String {
    if matches!(path, Path::Root) {
        return "the payload".to_owned();
    }
    let path = path.to_string();
    match path.char_indices().nth_back(MAX_PATH_CHARS) {
        Some((at, _)) => format!("`…{}`", &path[at..]),
        None => format!("`{path}`"),
    }
}

/// The error for a value that does not have its schema type.
pub(super) fn type_mismatch(
    path: Path<'_>,
    layout: &Layout,
    wanted: TypeId,
    given: impl Display,
) -> Fault {
    format!("{}: expected {}, found {given}", describe_path(path), describe_type(layout, wanted))
}

/// The error for a field that the record lacks. `name` is `None` if it is payload data.
pub(super) fn not_in_schema(path: Path<'_>, record: &Record, name: Option<&str>) -> Fault {
    let field = match name {
        Some(name) => describe_path(Path::Field(&path, name)),
        None => format!("a key of {}", describe_path(path)),
    };
    let Record { names, fields, .. } = record;
    format!(
        "{field} is not a field of record {} (fields: {}); rename it or add `#[serde(skip)]`",
        names.name,
        listed(fields.iter().map(|field| &*field.name))
    )
}

/// The error for a record field that the payload lacks.
pub(super) fn not_in_payload(
    path: Path<'_>,
    layout: &Layout,
    record: &Record,
    field: &Field,
) -> Fault {
    format!(
        "{} is missing: expected {} in record {}; add the field to the type or a default to the \
         schema",
        describe_path(Path::Field(&path, &field.name)),
        describe_type(layout, field.of_type),
        record.names.name
    )
}

/// Finds the first mismatch between a dynamic value and its schema type.
pub(super) fn within(value: &Value, layout: &Layout, id: TypeId, path: Path<'_>) -> Option<Fault> {
    let not_it = || {
        let kind = format!("a `Value::{:?}`", ValueKind::from(value));
        Some(type_mismatch(path, layout, id, kind))
    };
    match (layout.shape(id), value) {
        (Shape::Union(branches), Value::Union(place, value)) => {
            let branch = usize::try_from(*place).ok().and_then(|place| branches.get(place));
            branch.map_or_else(not_it, |branch| within(value, layout, *branch, path))
        }
        (Shape::Union(branches), _) => {
            let fits = |branch: &TypeId| within(value, layout, *branch, path).is_none();
            if branches.iter().any(fits) { None } else { not_it() }
        }
        (Shape::Array(of), Value::Array(items)) => items
            .iter()
            .enumerate()
            .find_map(|(at, item)| within(item, layout, *of, Path::Item(&path, at))),
        (Shape::Map(of), Value::Map(entries)) => {
            entries.values().find_map(|value| within(value, layout, *of, Path::Entry(&path)))
        }
        (Shape::Record(record), Value::Record(values)) => {
            let values: Vec<_> = values.iter().map(|(name, value)| (&**name, value)).collect();
            within_record(&values, layout, record, path)
        }
        (Shape::Record(record), Value::Map(values)) => {
            let values: Vec<_> = values.iter().map(|(name, value)| (&**name, value)).collect();
            within_record(&values, layout, record, path)
        }
        (shape, value) if is_scalar_of(shape, value) => None,
        _ => not_it(),
    }
}

fn within_record(
    values: &[(&str, &Value)],
    layout: &Layout,
    record: &Record,
    path: Path<'_>,
) -> Option<Fault> {
    let of_value = |&(name, value): &(&str, &Value)| match record.field(name) {
        Some((_, field)) => within(value, layout, field.of_type, Path::Field(&path, name)),
        None => Some(not_in_schema(path, record, Some(name))),
    };
    values.iter().find_map(of_value).or_else(|| {
        let is_present = |field: &Field| values.iter().any(|(name, _)| *name == field.name);
        let may_be_null = |field: &Field| match layout.shape(field.of_type) {
            Shape::Union(branches) => {
                branches.iter().any(|branch| matches!(layout.shape(*branch), Shape::Null))
            }
            shape => matches!(shape, Shape::Null),
        };
        let missing = record.fields.iter().find(|field| !is_present(field) && !may_be_null(field));
        missing.map(|field| not_in_payload(path, layout, record, field))
    })
}

fn is_scalar_of(shape: &Shape, value: &Value) -> bool {
    match (shape, value) {
        (Shape::Null, Value::Null)
        | (Shape::Boolean, Value::Boolean(_))
        | (Shape::Int, Value::Int(_) | Value::Date(_) | Value::TimeMillis(_))
        | (
            Shape::Long,
            Value::Int(_)
            | Value::Long(_)
            | Value::TimeMicros(_)
            | Value::TimestampMillis(_)
            | Value::TimestampMicros(_)
            | Value::TimestampNanos(_)
            | Value::LocalTimestampMillis(_)
            | Value::LocalTimestampMicros(_)
            | Value::LocalTimestampNanos(_),
        )
        | (Shape::Float, Value::Float(_))
        | (Shape::Double, Value::Float(_) | Value::Double(_))
        | (
            Shape::Bytes,
            Value::Bytes(_) | Value::Decimal(_) | Value::BigDecimal(_) | Value::Uuid(_),
        )
        | (Shape::String, Value::String(_) | Value::Uuid(_))
        | (Shape::Fixed { .. }, Value::Decimal(_) | Value::Duration(_) | Value::Uuid(_)) => true,
        (Shape::Fixed { size, .. }, Value::Fixed(_, bytes) | Value::Bytes(bytes)) => {
            bytes.len() == *size
        }
        (Shape::Enum { symbols, .. }, Value::String(symbol)) => symbols.contains(symbol),
        (Shape::Enum { symbols, .. }, Value::Enum(place, symbol)) => {
            usize::try_from(*place).is_ok_and(|place| symbols.get(place) == Some(symbol))
        }
        _ => false,
    }
}

/// Truncates a third-party error message.
pub(super) fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_TEXT_CHARS) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_owned(),
    }
}

/// Describes a schema type.
fn describe_type(layout: &Layout, id: TypeId) -> String {
    let name = layout.name(id);
    match layout.shape(id) {
        Shape::Null | Shape::Bytes => name.to_owned(),
        Shape::Int | Shape::Array(_) => format!("an {name}"),
        Shape::Fixed { size, .. } => format!("fixed {name} of {}", counted(size, "byte")),
        Shape::Enum { symbols, .. } => {
            format!("enum {name} of {}", listed(symbols.iter().map(String::as_str)))
        }
        Shape::Union(branches) => {
            format!("a union of {}", listed(branches.iter().map(|branch| layout.name(*branch))))
        }
        Shape::Record(_) => format!("record {name}"),
        _ => format!("a {name}"),
    }
}

/// Joins names, truncating a long list.
fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let mut list = String::new();
    for name in names {
        if !list.is_empty() {
            list.push_str(", ");
        }
        if list.len() + name.len() > MAX_LIST_BYTES {
            list.push('…');
            break;
        }
        list.push_str(name);
    }
    if list.is_empty() { "none".to_owned() } else { list }
}
