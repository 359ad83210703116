//! Encodes arrays, maps and records.

use std::{collections::BTreeMap, ops::Range};

use serde::ser::{
    Error as _, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant,
    SerializeTuple, SerializeTupleStruct, SerializeTupleVariant,
};

use super::{
    super::{
        data::put_count,
        default,
        layout::{Layout, ROOT, Record, TypeId},
        mismatch::{self, Path},
    },
    Encoder, Failure, put,
    select::Slot,
};
use crate::codec::{guard::is_field, scalar};

/// An array or map, written as one block.
pub(super) struct Block<'a> {
    encoder: Encoder<'a>,
    of_type: TypeId,
    /// The count that was written, and where. It is corrected if the length was not known.
    announced: (usize, Range<usize>),
    count: usize,
}

impl<'a> Block<'a> {
    pub(super) fn new(encoder: Encoder<'a>, of_type: TypeId, length: Option<usize>) -> Self {
        let start = encoder.out.len();
        let length = length.unwrap_or(0);
        put_count(encoder.out, length);
        Self { announced: (length, start..encoder.out.len()), encoder, of_type, count: 0 }
    }
}

impl SerializeSeq for Block<'_> {
    type Ok = ();
    type Error = Failure;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failure> {
        let Encoder { out, slot } = &mut self.encoder;
        let path = Path::Item(&slot.path, self.count);
        self.count += 1;
        put(out, Slot::new(slot.layout, self.of_type, path), value)
    }

    fn end(self) -> Result<(), Failure> {
        let (announced, at) = self.announced;
        if announced != self.count {
            let mut count = Vec::new();
            put_count(&mut count, self.count);
            self.encoder.out.splice(at, count);
        }
        if self.count > 0 {
            put_count(self.encoder.out, 0);
        }
        Ok(())
    }
}

/// A record. Fields arrive in any order and are written in the schema's.
pub(super) struct Fields<'a> {
    encoder: Encoder<'a>,
    record: &'a Record,
    /// The number of fields in the output.
    written: usize,
    /// Encoded fields that arrived out of order, by index.
    pending: BTreeMap<usize, Vec<u8>>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(encoder: Encoder<'a>, record: &'a Record) -> Self {
        Self { encoder, record, written: 0, pending: BTreeMap::new() }
    }

    /// Finds a field by name or alias. Map keys are payload data, so errors must not show them.
    #[inline]
    fn index_of(&self, name: &str, may_show: bool) -> Result<usize, Failure> {
        let fields = &self.record.fields;
        if fields.get(self.written).is_some_and(|field| field.name == name) {
            return Ok(self.written);
        }
        let by_alias =
            || fields.iter().position(|field| field.aliases.iter().any(|alias| alias == name));
        self.record.field(name).map(|(index, _)| index).or_else(by_alias).ok_or_else(|| {
            let path = self.encoder.slot.path;
            Failure::Mismatch(mismatch::not_in_schema(path, self.record, may_show.then_some(name)))
        })
    }

    #[inline]
    fn put<T: Serialize + ?Sized>(&mut self, index: usize, value: &T) -> Result<(), Failure> {
        let Encoder { out, slot } = &mut self.encoder;
        let field =
            self.record.fields.get(index).ok_or_else(|| slot.mismatch("too many fields"))?;
        let slot = Slot::new(slot.layout, field.of_type, Path::Field(&slot.path, &field.name));
        if index < self.written || self.pending.contains_key(&index) {
            return Err(Failure::custom(format_args!("duplicate field `{}`", field.name)));
        }
        if index > self.written {
            return put(self.pending.entry(index).or_default(), slot, value);
        }
        self.written += 1;
        put(out, slot, value)
    }

    /// Writes the pending fields, and defaults for the omitted ones.
    fn finish(self) -> Result<(), Failure> {
        let Encoder { out, slot: Slot { layout, path, .. } } = self.encoder;
        for (index, field) in self.record.fields.iter().enumerate().skip(self.written) {
            match (self.pending.get(&index), &field.default) {
                (Some(bytes), _) => out.extend_from_slice(bytes),
                (None, Some(json)) => {
                    let invalid =
                        |fault| Failure::custom(format!("field `{}`: {fault}", field.name));
                    out.extend(default::bytes(layout, field.of_type, json).map_err(invalid)?);
                }
                (None, None) => {
                    return Err(Failure::Mismatch(mismatch::not_in_payload(
                        path,
                        layout,
                        self.record,
                        field,
                    )));
                }
            }
        }
        Ok(())
    }
}

macro_rules! fields {
    ($($named:ident $unnamed:ident;)*) => {$(
        impl $named for Fields<'_> {
            type Ok = ();
            type Error = Failure;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), Failure> {
                self.put(self.index_of(name, true)?, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Failure> {
                self.index_of(name, true).map(drop)
            }

            fn end(self) -> Result<(), Failure> {
                self.finish()
            }
        }

        impl $unnamed for Fields<'_> {
            type Ok = ();
            type Error = Failure;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failure> {
                self.put(self.written, value)
            }

            fn end(self) -> Result<(), Failure> {
                self.finish()
            }
        }
    )*};
}

fields! {
    SerializeStruct SerializeTupleStruct;
    SerializeStructVariant SerializeTupleVariant;
}

pub(super) enum Tuple<'a> {
    /// At most one element, which has no record around it.
    Transparent(Encoder<'a>),
    Record(Fields<'a>),
}

impl SerializeTuple for Tuple<'_> {
    type Ok = ();
    type Error = Failure;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failure> {
        match self {
            Self::Transparent(Encoder { out, slot }) => put(out, *slot, value),
            Self::Record(fields) => fields.put(fields.written, value),
        }
    }

    fn end(self) -> Result<(), Failure> {
        match self {
            Self::Transparent(_) => Ok(()),
            Self::Record(fields) => fields.finish(),
        }
    }
}

pub(super) enum MapOrRecord<'a> {
    Map(Block<'a>),
    /// With the index of the field that the last key named.
    Record(Fields<'a>, usize),
}

impl SerializeMap for MapOrRecord<'_> {
    type Ok = ();
    type Error = Failure;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Failure> {
        let not_a_string = || Failure::custom("map keys must be strings");
        match self {
            Self::Map(block) => {
                block.count += 1;
                put(block.encoder.out, Slot::new(Layout::string(), ROOT, Path::Root), key)
                    .map_err(|_| not_a_string())
            }
            Self::Record(fields, index) => {
                let name = scalar::text(key).ok_or_else(not_a_string)?;
                *index = fields.index_of(&name, is_field::<T>())?;
                Ok(())
            }
        }
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Failure> {
        match self {
            Self::Map(Block { encoder: Encoder { out, slot }, of_type, .. }) => {
                put(out, Slot::new(slot.layout, *of_type, Path::Entry(&slot.path)), value)
            }
            Self::Record(fields, index) => fields.put(*index, value),
        }
    }

    fn end(self) -> Result<(), Failure> {
        match self {
            Self::Map(block) => block.end(),
            Self::Record(fields, _) => fields.finish(),
        }
    }
}
