//! A type that deserializes like the structs and enums that mirror a schema.

use std::{cell::Cell, collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess as _,
        Visitor,
    },
};

use super::model::{Datum, Type};

thread_local! {
    static MIRRORED: Cell<Option<&'static Type>> = const { Cell::new(None) };
}

/// A value of the type that [`Mirror::follow`] was last given.
#[derive(Debug)]
pub(super) struct Mirror(pub(super) Datum);

impl Mirror {
    pub(super) fn follow(of_type: &Type) {
        MIRRORED.set(Some(Box::leak(Box::new(of_type.clone()))));
    }
}

impl<'de> Deserialize<'de> for Mirror {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Of(MIRRORED.get().unwrap()).deserialize(input).map(Self)
    }
}

#[derive(Clone, Copy)]
struct Of(&'static Type);

impl Of {
    /// The types of a union's variants. Null is the `None` of an `Option` around them.
    fn variants(self) -> Vec<&'static Type> {
        let Type::Union(branches) = self.0 else { return Vec::new() };
        branches.iter().filter(|branch| **branch != Type::Null).collect()
    }

    /// The names of the fields or variants. Like a derived type's, the list has one address.
    fn names(self) -> &'static [&'static str] {
        thread_local! {
            static LISTS: Cell<BTreeMap<*const Type, &'static [&'static str]>> = Cell::default();
        }
        let names = || match self.0 {
            Type::Record(record) => record.fields.iter().map(|field| field.name).collect(),
            Type::Enum { symbols, .. } => symbols.clone(),
            _ => Vec::from_iter(self.variants().into_iter().map(|variant| match variant {
                Type::Record(record) => record.name,
                other => panic!("{other:?} is no record"),
            })),
        };
        let mut lists = LISTS.take();
        let list = *lists.entry(std::ptr::from_ref(self.0)).or_insert_with(|| names().leak());
        LISTS.set(lists);
        list
    }
}

impl<'de> DeserializeSeed<'de> for Of {
    type Value = Datum;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Datum, D::Error> {
        match self.0 {
            Type::Null => <()>::deserialize(input).map(|()| Datum::Null),
            Type::Int => i32::deserialize(input).map(|int| Datum::Integer(int.into())),
            Type::Long | Type::Time(_) => i64::deserialize(input).map(Datum::Integer),
            Type::Double => f64::deserialize(input).map(Datum::Double),
            Type::Text => String::deserialize(input).map(Datum::Text),
            Type::Decimal(_) => input.deserialize_bytes(self),
            Type::Enum { name, .. } => input.deserialize_enum(name, self.names(), self),
            Type::List(_) => input.deserialize_seq(self),
            Type::Record(record) => input.deserialize_struct(record.name, self.names(), self),
            Type::Union(_) if self.0.is_optional() => input.deserialize_option(self),
            Type::Union(_) => self.visit_some(input),
        }
    }
}

impl<'de> Visitor<'de> for Of {
    type Value = Datum;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the mirrored type")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Datum, E> {
        Ok(Datum::Bytes(bytes.to_vec()))
    }

    fn visit_none<E: Error>(self) -> Result<Datum, E> {
        Ok(Datum::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<Datum, D::Error> {
        match self.variants()[..] {
            [only] => Self(only).deserialize(input),
            _ => input.deserialize_enum("Choice", self.names(), self),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Datum, A::Error> {
        let Type::List(of_type) = self.0 else { return Err(Error::custom("not a list")) };
        let items = std::iter::from_fn(|| items.next_element_seed(Self(of_type)).transpose());
        items.collect::<Result<_, _>>().map(Datum::List)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<Datum, A::Error> {
        let (index, variant) = input.variant_seed(Position(self.names()))?;
        match self.0 {
            Type::Enum { symbols, .. } => {
                variant.unit_variant().map(|()| Datum::Symbol(symbols[index]))
            }
            _ => variant.newtype_variant_seed(Self(self.variants()[index])),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Datum, A::Error> {
        let Type::Record(record) = self.0 else { return Err(Error::custom("not a record")) };
        let mut values = BTreeMap::new();
        while let Some(key) = entries.next_key::<String>()? {
            let Some(field) = record.fields.iter().find(|field| field.name == key) else {
                entries.next_value::<IgnoredAny>()?;
                continue;
            };
            if values.contains_key(field.name) {
                return Err(Error::duplicate_field(field.name));
            }
            values.insert(field.name, entries.next_value_seed(Self(&field.of_type))?);
        }
        for field in &record.fields {
            if !values.contains_key(field.name) && !field.of_type.is_optional() {
                return Err(Error::missing_field(field.name));
            }
            values.entry(field.name).or_insert(Datum::Null);
        }
        Ok(Datum::Record(record.name, values))
    }
}

/// Finds a variant by its name or index.
struct Position(&'static [&'static str]);

impl<'de> DeserializeSeed<'de> for Position {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<usize, D::Error> {
        input.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Position {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a variant")
    }

    fn visit_u64<E: Error>(self, index: u64) -> Result<usize, E> {
        let index = usize::try_from(index).ok().filter(|index| *index < self.0.len());
        index.ok_or_else(|| E::custom("no such variant"))
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<usize, E> {
        self.0.iter().position(|it| *it == name).ok_or_else(|| E::unknown_variant(name, self.0))
    }
}
