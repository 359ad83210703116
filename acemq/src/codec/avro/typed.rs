//! Decodes Avro into serde types.
//!
//! apache-avro's deserializer trusts lengths and would need a validation pass. This one validates
//! as it decodes.

mod enums;

use std::fmt;

use serde::{
    Deserializer,
    de::{
        self, DeserializeOwned, DeserializeSeed, MapAccess, SeqAccess, Visitor,
        value::StrDeserializer,
    },
    forward_to_deserialize_any,
};

use super::{
    data::{Data, Fault},
    definition::Definition,
    layout::{Field, Layout, ROOT, Record, Shape, TypeId},
    union::Union,
    variants::Variants,
};
use crate::codec::{redact::without_values, scalar::Scalar};

/// Decodes a datum and rejects trailing bytes. A fault comes with its field, if it is in one.
pub(super) fn read<T: DeserializeOwned>(
    body: &[u8],
    definition: &Definition,
) -> Result<T, (Fault, Option<String>)> {
    let context =
        Context { layout: &definition.layout, variants: Variants::new(&definition.matches) };
    loop {
        let mut data = Data::new(body);
        let result = T::deserialize(Typed::new(&mut data, &context, ROOT));
        // Checked on success too: a `Deserialize` implementation may swallow the probe's error.
        if !context.variants.must_restart() {
            let value = result.map_err(|Failure(fault)| fault);
            let value = value.and_then(|value| data.end().map(|()| value));
            return value.map_err(|fault| (fault, data.failed_field));
        }
    }
}

struct Context<'a> {
    layout: &'a Layout,
    variants: Variants<'a>,
}

/// The deserializer's error, with payload values redacted.
#[derive(Debug)]
struct Failure(Fault);

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self(fault)
    }
}

impl de::Error for Failure {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(without_values(&message.to_string()))
    }
}

impl std::error::Error for Failure {}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A deserializer for the next value, which has type `id`.
struct Typed<'a, 'de> {
    data: &'a mut Data<'de>,
    context: &'a Context<'a>,
    id: TypeId,
    /// Set if `id` is a union branch that no enum variant has been matched to.
    branch: Option<Branch<'a>>,
}

#[derive(Clone, Copy)]
struct Branch<'a> {
    union: Union<'a>,
    index: usize,
    /// Whether an enclosing `Option` takes the null branch.
    optional: bool,
}

impl<'a, 'de> Typed<'a, 'de> {
    fn new(data: &'a mut Data<'de>, context: &'a Context<'a>, id: TypeId) -> Self {
        Self { data, context, id, branch: None }
    }

    /// Rejects a struct that is named after another record of the same union.
    fn check_name(&self, name: &str) -> Result<(), Failure> {
        match self.branch {
            Some(Branch { union, index, .. }) if union.contradicts(index, name) => {
                let found = self.context.layout.name(self.id);
                Err(Failure(format!(
                    "expected `{name}`, found union branch {found}; use an enum with a variant \
                     for each branch"
                )))
            }
            _ => Ok(()),
        }
    }

    fn shape(&self) -> &'a Shape {
        self.context.layout.shape(self.id)
    }

    /// Calls `read` on the value, after consuming the branch index if this is a union.
    fn chosen<T>(
        self,
        read: impl FnOnce(Typed<'_, 'de>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let context = self.context;
        let Some(union) = Union::of(context.layout, self.id) else { return read(self) };
        let index = self.data.choice(union.branches.len())?;
        let branch = Some(Branch { union, index, optional: false });
        self.data.nested(|data| read(Typed { data, context, id: union.branches[index], branch }))
    }

    fn fields<V: Visitor<'de>>(self, fields: &[Field], visitor: V) -> Result<V::Value, Failure> {
        let context = self.context;
        self.data.nested(|data| {
            let mut fields = Fields { data, context, rest: fields.iter() };
            let value = visitor.visit_map(&mut fields)?;
            let Fields { data, rest, .. } = fields;
            for field in rest {
                data.skip(context.layout, field.of_type)?;
            }
            Ok(value)
        })
    }

    /// Visits a record's fields as a tuple.
    fn tuple<V: Visitor<'de>>(self, fields: &[Field], visitor: V) -> Result<V::Value, Failure> {
        let context = self.context;
        self.data.nested(|data| {
            let mut tuple = Fields { data, context, rest: fields.iter() };
            let value = visitor.visit_seq(TupleFields(&mut tuple))?;
            all_read(tuple.rest.len())?;
            Ok(value)
        })
    }

    fn items<V: Visitor<'de>>(self, of_type: TypeId, visitor: V) -> Result<V::Value, Failure> {
        let context = self.context;
        self.data.nested(|data| {
            let mut items = Items { data, context, of_type, block: 0, ended: false };
            let value = visitor.visit_seq(&mut items)?;
            all_read(usize::from(items.next()?))?;
            Ok(value)
        })
    }

    fn entries<V: Visitor<'de>>(self, of_type: TypeId, visitor: V) -> Result<V::Value, Failure> {
        let context = self.context;
        self.data.nested(|data| {
            let mut entries = Items { data, context, of_type, block: 0, ended: false };
            let value = visitor.visit_map(&mut entries)?;
            all_read(usize::from(entries.next()?))?;
            Ok(value)
        })
    }

    /// Reads a wide integer from the `fixed` type that apache-avro derives for it.
    fn wide<const SIZE: usize>(&mut self, name: &str) -> Result<Option<[u8; SIZE]>, Failure> {
        match self.shape() {
            Shape::Fixed { names, size } if *size == SIZE && names.name == name => {
                Ok(self.data.take(SIZE)?.try_into().ok())
            }
            _ => Ok(None),
        }
    }
}

/// Fails if the target type left items unread, which would drop data.
fn all_read(left: usize) -> Result<(), Failure> {
    match left {
        0 => Ok(()),
        _ => Err(Failure("too many items for the target type".to_owned())),
    }
}

impl<'de> Deserializer<'de> for Typed<'_, 'de> {
    type Error = Failure;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        let Self { data, .. } = self;
        match self.context.layout.shape(self.id) {
            Shape::Null => visitor.visit_unit(),
            Shape::Boolean => visitor.visit_bool(data.boolean()? == 1),
            Shape::Int => visitor.visit_i32(data.int()?),
            Shape::Long => visitor.visit_i64(data.long()?),
            Shape::Float => visitor.visit_f32(data.float()?),
            Shape::Double => visitor.visit_f64(data.double()?),
            Shape::Bytes => visitor.visit_borrowed_bytes(data.bytes()?),
            Shape::Fixed { size, .. } => visitor.visit_borrowed_bytes(data.take(*size)?),
            Shape::String => visitor.visit_borrowed_str(data.text()?),
            Shape::Enum { symbols, .. } => visitor.visit_str(&symbols[data.choice(symbols.len())?]),
            Shape::Array(of_type) => Typed { data, ..self }.items(*of_type, visitor),
            Shape::Map(of_type) => Typed { data, ..self }.entries(*of_type, visitor),
            Shape::Union(_) => {
                Typed { data, ..self }.chosen(|value| value.deserialize_any(visitor))
            }
            Shape::Record(Record { fields, is_tuple: true, .. }) => {
                Typed { data, ..self }.tuple(fields, visitor)
            }
            Shape::Record(Record { fields, .. }) => Typed { data, ..self }.fields(fields, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.chosen(|value| match value.shape() {
            Shape::Null => visitor.visit_none(),
            _ => {
                let branch = value.branch.map(|branch| Branch { optional: true, ..branch });
                visitor.visit_some(Typed { branch, ..value })
            }
        })
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Failure> {
        self.chosen(|value| match value.shape() {
            Shape::Record(record) if record.fields.is_empty() => {
                value.check_name(name)?;
                visitor.visit_unit()
            }
            _ => value.deserialize_any(visitor),
        })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Failure> {
        // apache-avro writes a newtype as a record with its name. Other records are the inner
        // value.
        self.chosen(|value| match value.shape() {
            Shape::Record(record) if record.fields.len() == 1 && record.names.is(name) => {
                let id = record.fields[0].of_type;
                let Typed { data, context, .. } = value;
                data.nested(|data| visitor.visit_newtype_struct(Typed::new(data, context, id)))
            }
            _ => visitor.visit_newtype_struct(value),
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Failure> {
        if length == 1 && !matches!(self.shape(), Shape::Array(_)) {
            // apache-avro writes a 1-tuple as its only element.
            return visitor.visit_seq(One(Some(self)));
        }
        self.chosen(|value| match value.shape() {
            Shape::Record(Record { fields, .. }) => value.tuple(fields, visitor),
            _ => value.deserialize_any(visitor),
        })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Failure> {
        self.chosen(|value| match value.shape() {
            Shape::Record(Record { fields, .. }) => {
                value.check_name(name)?;
                value.tuple(fields, visitor)
            }
            _ => value.deserialize_any(visitor),
        })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.chosen(|value| match value.shape() {
            Shape::Record(Record { fields, .. }) => value.fields(fields, visitor),
            _ => value.deserialize_any(visitor),
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        self.chosen(|value| {
            value.check_name(name)?;
            match value.shape() {
                Shape::Record(Record { fields, .. }) => value.fields(fields, visitor),
                _ => value.deserialize_any(visitor),
            }
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Failure> {
        self.chosen(|value| enums::read(value, name, variants, visitor))
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.chosen(|mut value| match value.wide("org.apache.avro.rust.u64")? {
            Some(bytes) => visitor.visit_u64(u64::from_le_bytes(bytes)),
            None => value.deserialize_any(visitor),
        })
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.chosen(|mut value| match value.wide("org.apache.avro.rust.i128")? {
            Some(bytes) => visitor.visit_i128(i128::from_le_bytes(bytes)),
            None => value.deserialize_any(visitor),
        })
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.chosen(|mut value| match value.wide("org.apache.avro.rust.u128")? {
            Some(bytes) => visitor.visit_u128(u128::from_le_bytes(bytes)),
            None => value.deserialize_any(visitor),
        })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Failure> {
        self.data.skip(self.context.layout, self.id)?;
        visitor.visit_unit()
    }

    /// Types with two forms, such as `Uuid`, use their text form for a `string`.
    fn is_human_readable(&self) -> bool {
        let branch = Union::of(self.context.layout, self.id)
            .and_then(|union| Some(union.shape(self.data.peek_choice(union.branches.len())?)));
        matches!(branch.unwrap_or_else(|| self.shape()), Shape::String)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 f32 f64 char str string bytes byte_buf unit seq identifier
    }
}

/// A record's unread fields.
struct Fields<'a, 'f, 'de> {
    data: &'a mut Data<'de>,
    context: &'a Context<'a>,
    rest: std::slice::Iter<'f, Field>,
}

impl<'de> Fields<'_, '_, 'de> {
    fn value<S: DeserializeSeed<'de>>(
        &mut self,
        field: &Field,
        seed: S,
    ) -> Result<S::Value, Failure> {
        let id = self.context.layout.within_wrapper(field.of_type);
        let value = seed.deserialize(Typed::new(self.data, self.context, id));
        value.inspect_err(|_| self.data.failed_in(&field.name))
    }
}

impl<'de> MapAccess<'de> for &mut Fields<'_, '_, 'de> {
    type Error = Failure;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Failure> {
        let Some(field) = self.rest.as_slice().first() else { return Ok(None) };
        seed.deserialize(StrDeserializer::new(&field.name)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Failure> {
        match self.rest.next() {
            Some(field) => self.value(field, seed),
            None => Err(de::Error::custom("value requested after the last field")),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.rest.len())
    }
}

struct TupleFields<'a, 'b, 'f, 'de>(&'a mut Fields<'b, 'f, 'de>);

impl<'de> SeqAccess<'de> for TupleFields<'_, '_, '_, 'de> {
    type Error = Failure;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Failure> {
        let Some(field) = self.0.rest.next() else { return Ok(None) };
        self.0.value(field, seed).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0.rest.len())
    }
}

struct One<'a, 'de>(Option<Typed<'a, 'de>>);

impl<'de> SeqAccess<'de> for One<'_, 'de> {
    type Error = Failure;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Failure> {
        self.0.take().map(|value| seed.deserialize(value)).transpose()
    }
}

/// The items of an array, or the values of a map.
struct Items<'a, 'de> {
    data: &'a mut Data<'de>,
    context: &'a Context<'a>,
    of_type: TypeId,
    /// The items left in the current block.
    block: u64,
    ended: bool,
}

impl<'de> Items<'_, 'de> {
    /// Advances to the next item. Returns `false` at the end.
    fn next(&mut self) -> Result<bool, Failure> {
        if self.block == 0 && !self.ended {
            self.block = self.data.block()?;
            self.ended = self.block == 0;
        }
        self.block = self.block.saturating_sub(1);
        Ok(!self.ended)
    }

    fn hint(&self) -> Option<usize> {
        usize::try_from(self.block).ok()
    }
}

impl<'de> SeqAccess<'de> for &mut Items<'_, 'de> {
    type Error = Failure;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Failure> {
        if !self.next()? {
            return Ok(None);
        }
        let item = Typed::new(self.data, self.context, self.of_type);
        seed.deserialize(item).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}

impl<'de> MapAccess<'de> for &mut Items<'_, 'de> {
    type Error = Failure;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, Failure> {
        if !self.next()? {
            return Ok(None);
        }
        seed.deserialize(Scalar::new(self.data.text()?)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Failure> {
        seed.deserialize(Typed::new(self.data, self.context, self.of_type))
    }

    fn size_hint(&self) -> Option<usize> {
        self.hint()
    }
}
