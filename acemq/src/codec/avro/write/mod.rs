//! Encodes serde types as Avro.
//!
//! apache-avro's serializer picks union branches by position, writes byte defaults as UTF-8, does
//! not widen numbers and does not report where a mismatch is. This one follows its conventions
//! otherwise, so schemas derived with `AvroSchema` work.

mod parts;
mod select;

use std::fmt::{self, Display};

use serde::{Serialize, Serializer};
use uuid::Uuid;

use self::{
    parts::{Block, Fields, MapOrRecord, Tuple},
    select::{Slot, Within},
};
use super::{
    data::{Fault, put_bytes, put_count, put_long},
    layout::{Layout, LogicalType, ROOT, Record, Shape},
    mismatch::{self, Path},
};
use crate::util::counted;

/// Appends an encoded payload to `out`.
pub(super) fn payload<T: Serialize + ?Sized>(
    out: &mut Vec<u8>,
    payload: &T,
    layout: &Layout,
) -> Result<(), Fault> {
    put(out, Slot::new(layout, ROOT, Path::Root), payload).map_err(|failure| failure.to_string())
}

#[inline]
fn put<T: Serialize + ?Sized>(out: &mut Vec<u8>, slot: Slot<'_>, value: &T) -> Result<(), Failure> {
    value.serialize(Encoder { out, slot }).map_err(|failure| match failure {
        Failure::Custom(text) => {
            Failure::Mismatch(format!("{}: {text}", mismatch::describe_path(slot.path)))
        }
        located @ Failure::Mismatch(_) => located,
    })
}

#[derive(Debug)]
enum Failure {
    Mismatch(Fault),
    /// Does not name its field yet.
    Custom(String),
}

impl serde::ser::Error for Failure {
    fn custom<T: Display>(message: T) -> Self {
        Self::Custom(mismatch::truncate(&message.to_string()))
    }
}

impl std::error::Error for Failure {}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Mismatch(text) | Self::Custom(text)) = self;
        f.write_str(text)
    }
}

struct Encoder<'a> {
    out: &'a mut Vec<u8>,
    slot: Slot<'a>,
}

impl<'a> Encoder<'a> {
    /// Writes an integer as the `fixed` that apache-avro derives for it, if the schema has that.
    fn put_wide(&mut self, name: &str, bytes: &[u8]) -> Option<()> {
        self.slot.select(self.out, |shape| {
            matches!(shape, Shape::Fixed { names, size } if *size == bytes.len() && names.name == name)
        })?;
        self.out.extend_from_slice(bytes);
        Some(())
    }

    /// Starts the record that has the name of a tuple or struct variant.
    fn variant_record(self, variant: Variant) -> Result<Fields<'a>, Failure> {
        if let Some((union, Some(branch), _)) =
            self.slot.branches_of(variant.index, variant.variant)
            && let Shape::Record(record) = union.shape(branch)
        {
            put_count(self.out, branch);
            return Ok(Fields::new(self, record));
        }
        Err(self.slot.mismatch(variant))
    }

    fn record(
        self,
        accepts: impl Fn(&Record) -> bool,
        given: impl Display,
    ) -> Result<Fields<'a>, Failure> {
        match self.slot.select_record(self.out, accepts) {
            Some(record) => Ok(Fields::new(self, record)),
            None => Err(self.slot.mismatch(given)),
        }
    }

    fn list_mismatch(&self, given: &str) -> Failure {
        match self.slot.find(|shape| matches!(shape, Shape::Bytes | Shape::Fixed { .. })) {
            Some(_) => self.slot.mismatch(
                "a list (for bytes, use `#[serde(with = \"apache_avro::serde::bytes\")]`)",
            ),
            None => self.slot.mismatch(given),
        }
    }
}

fn put_float(out: &mut Vec<u8>, value: f32) {
    out.extend_from_slice(&value.to_le_bytes());
}

fn put_double(out: &mut Vec<u8>, value: f64) {
    out.extend_from_slice(&value.to_le_bytes());
}

fn put_str(out: &mut Vec<u8>, value: &str) {
    put_bytes(out, value.as_bytes());
}

/// Each scalar is written as the first listed type that the schema has. All are lossless.
macro_rules! scalars {
    ($($method:ident($type:ty) $given:literal: $($shape:ident $put:path),+;)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<(), Failure> {
            $(if self.slot.select(self.out, |shape| matches!(shape, Shape::$shape)).is_some() {
                $put(self.out, value.into());
                return Ok(());
            })+
            Err(self.slot.mismatch($given))
        }
    )*};
}

impl<'a> Serializer for Encoder<'a> {
    type Ok = ();
    type Error = Failure;
    type SerializeSeq = Block<'a>;
    type SerializeTuple = Tuple<'a>;
    type SerializeTupleStruct = Fields<'a>;
    type SerializeTupleVariant = Fields<'a>;
    type SerializeMap = MapOrRecord<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    scalars! {
        serialize_bool(bool) "a bool": Boolean Vec::push;
        serialize_i8(i8) "an i8": Int put_long, Long put_long, Double put_double;
        serialize_i16(i16) "an i16": Int put_long, Long put_long, Double put_double;
        serialize_i32(i32) "an i32": Int put_long, Long put_long, Double put_double;
        serialize_i64(i64) "an i64": Long put_long;
        serialize_u8(u8) "a u8": Int put_long, Long put_long, Double put_double;
        serialize_u16(u16) "a u16": Int put_long, Long put_long, Double put_double;
        serialize_u32(u32) "a u32": Long put_long, Double put_double;
        serialize_f32(f32) "an f32": Float put_float, Double put_double;
        serialize_f64(f64) "an f64": Double put_double;
        serialize_str(&str) "a string": String put_str;
    }

    fn serialize_char(self, value: char) -> Result<(), Failure> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_u64(mut self, value: u64) -> Result<(), Failure> {
        if self.put_wide("org.apache.avro.rust.u64", &value.to_le_bytes()).is_some() {
            return Ok(());
        }
        let slot = self.slot;
        let long = i64::try_from(value).map_err(|_| slot.mismatch("a u64 above `i64::MAX`"))?;
        self.serialize_i64(long).map_err(|_| slot.mismatch("a u64"))
    }

    fn serialize_i128(mut self, value: i128) -> Result<(), Failure> {
        self.put_wide("org.apache.avro.rust.i128", &value.to_le_bytes())
            .ok_or_else(|| self.slot.mismatch("an i128"))
    }

    fn serialize_u128(mut self, value: u128) -> Result<(), Failure> {
        self.put_wide("org.apache.avro.rust.u128", &value.to_le_bytes())
            .ok_or_else(|| self.slot.mismatch("a u128"))
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<(), Failure> {
        let Self { out, slot } = self;
        match slot.select_bytes(out, value.len()) {
            Some(Shape::Bytes) => put_bytes(out, value),
            Some(_) => out.extend_from_slice(value),
            None => {
                // With several branches to choose from, a `Uuid` arrives in its compact form.
                let is_uuid = |id: &_| slot.layout.get(*id).logical_type == Some(LogicalType::Uuid);
                let has_uuid = slot.union().is_some_and(|union| union.branches.iter().any(is_uuid));
                return match Uuid::from_slice(value) {
                    Ok(uuid) if has_uuid => Self { out, slot }.collect_str(&uuid),
                    _ => Err(slot.mismatch(counted(value.len(), "byte"))),
                };
            }
        }
        Ok(())
    }

    fn serialize_none(self) -> Result<(), Failure> {
        let null = self.slot.select(self.out, |shape| matches!(shape, Shape::Null));
        null.map(drop).ok_or_else(|| self.slot.mismatch("`None` (needs a union with null)"))
    }

    fn serialize_some<T: Serialize + ?Sized>(mut self, value: &T) -> Result<(), Failure> {
        let nullable = self.slot.union().is_some_and(|union| union.null().is_some());
        if !nullable || self.slot.within != Within::Nothing {
            return Err(self.slot.mismatch("an `Option` (needs a union with null)"));
        }
        self.slot.within = Within::Some;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Failure> {
        let null = self.slot.select(self.out, |shape| matches!(shape, Shape::Null));
        null.map(drop).ok_or_else(|| self.slot.mismatch("`()`"))
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<(), Failure> {
        let accepts = |record: &Record| record.fields.is_empty() && record.names.is(name);
        self.record(accepts, format_args!("the unit struct `{name}`")).map(drop)
    }

    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<(), Failure> {
        self.slot
            .put_unit_variant(self.out, name, index, variant)
            .ok_or_else(|| self.slot.mismatch(Variant { name, index, variant }))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        mut self,
        name: &'static str,
        value: &T,
    ) -> Result<(), Failure> {
        let slot = self.slot;
        if slot.contradicts(name) {
            return Err(slot.mismatch(OtherBranch(name)));
        }
        let accepts = |record: &Record| record.fields.len() == 1 && record.names.is(name);
        if let Some(record) = slot.select_record(self.out, accepts) {
            self.slot = Slot::new(slot.layout, record.fields[0].of_type, slot.path);
        }
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Failure> {
        let slot = self.slot;
        let mismatch = || slot.mismatch(Variant { name, index, variant });
        let (union, named, position) = slot.branches_of(index, variant).ok_or_else(mismatch)?;
        let branch = named.or(position).ok_or_else(mismatch)?;
        let inner = slot.layout.within_wrapper(union.branches[branch]);
        if named.is_some() && inner != union.branches[branch] {
            put_count(self.out, branch);
            self.slot = Slot::new(slot.layout, inner, slot.path);
        } else {
            // `Card(String)` may still mean the string at its position, but never another record.
            let position =
                position.filter(|&branch| named.is_none() || union.shape(branch).names().is_none());
            self.slot.within = Within::Variant { named, position };
        }
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Block<'a>, Failure> {
        match self.slot.select(self.out, |shape| matches!(shape, Shape::Array(_))) {
            Some(Shape::Array(items)) => Ok(Block::new(self, *items, length)),
            _ => Err(self.list_mismatch("a list")),
        }
    }

    fn serialize_tuple(self, length: usize) -> Result<Tuple<'a>, Failure> {
        let is_null = |shape: &Shape| matches!(shape, Shape::Null);
        if length == 1 || (length == 0 && self.slot.select(self.out, is_null).is_some()) {
            return Ok(Tuple::Transparent(self));
        }
        match self.slot.select_record(self.out, |record| record.fields.len() == length) {
            Some(record) => Ok(Tuple::Record(Fields::new(self, record))),
            None => Err(self.list_mismatch("a tuple (needs a record; for an array, use `Vec`)")),
        }
    }

    fn serialize_tuple_struct(
        self,
        name: &'static str,
        length: usize,
    ) -> Result<Fields<'a>, Failure> {
        let accepts = |record: &Record| record.fields.len() == length && record.names.is(name);
        self.record(accepts, format_args!("the tuple struct `{name}` of length {length}"))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _length: usize,
    ) -> Result<Fields<'a>, Failure> {
        self.variant_record(Variant { name, index, variant })
    }

    fn serialize_map(self, length: Option<usize>) -> Result<MapOrRecord<'a>, Failure> {
        // A struct with flattened fields arrives as a map, without its name.
        let accepts = |shape: &Shape| match shape {
            Shape::Record(record) => self.slot.is_decided() || Some(record.fields.len()) == length,
            shape => matches!(shape, Shape::Map(_)),
        };
        match self.slot.select(self.out, accepts) {
            Some(Shape::Map(values)) => Ok(MapOrRecord::Map(Block::new(self, *values, length))),
            Some(Shape::Record(record)) => Ok(MapOrRecord::Record(Fields::new(self, record), 0)),
            _ => Err(self.slot.mismatch("a map or a flattened struct")),
        }
    }

    fn serialize_struct(self, name: &'static str, _length: usize) -> Result<Fields<'a>, Failure> {
        if self.slot.contradicts(name) {
            return Err(self.slot.mismatch(OtherBranch(name)));
        }
        let decided = self.slot.is_decided();
        self.record(|record| decided || record.names.is(name), format_args!("the struct `{name}`"))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        _length: usize,
    ) -> Result<Fields<'a>, Failure> {
        self.variant_record(Variant { name, index, variant })
    }

    /// Types with two forms, such as `Uuid`, use their text form for a `string`.
    fn is_human_readable(&self) -> bool {
        matches!(self.slot.layout.shape(self.slot.narrowed()), Shape::String)
    }
}

/// Describes an enum variant in an error.
#[derive(Clone, Copy)]
struct Variant {
    name: &'static str,
    index: u32,
    variant: &'static str,
}

impl Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, index, variant } = self;
        write!(f, "`{name}::{variant}` (variant index {index})")
    }
}

/// Describes a struct whose name contradicts the position of its variant.
struct OtherBranch(&'static str);

impl Display for OtherBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the struct `{}`, which names another union branch; name the enum variant after its \
             record with `#[serde(rename)]`",
            self.0
        )
    }
}
