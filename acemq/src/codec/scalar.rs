//! Converts scalars to and from text.

use std::{
    fmt::{self, Write as _},
    marker::PhantomData,
    str::FromStr,
};

use serde::{
    Serialize,
    de::{DeserializeOwned, Deserializer, Error, IntoDeserializer as _, Unexpected, Visitor},
};

/// Formats a string, number, boolean or unit variant. Returns `None` for compound values.
pub(super) fn text<T: Serialize + ?Sized>(value: &T) -> Option<String> {
    /// serde implements `Serializer` for `Formatter`, which accepts only scalars.
    struct AsDisplay<'a, T: ?Sized>(&'a T);

    impl<T: Serialize + ?Sized> fmt::Display for AsDisplay<'_, T> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.0.serialize(f)
        }
    }

    let mut text = String::new();
    write!(text, "{}", AsDisplay(value)).ok()?;
    Some(text)
}

/// Parses a scalar.
pub(super) fn value<T: DeserializeOwned>(text: &str) -> Result<T, serde::de::value::Error> {
    T::deserialize(Scalar::new(text))
}

/// Deserializes a scalar from text: a string as it is, a number or boolean by parsing, and an enum
/// by variant name.
pub(super) struct Scalar<'a, E> {
    text: &'a str,
    error: PhantomData<E>,
}

impl<'a, E: Error> Scalar<'a, E> {
    pub(super) const fn new(text: &'a str) -> Self {
        Self { text, error: PhantomData }
    }

    fn parse<N: FromStr>(&self, expected: &'static str) -> Result<N, E> {
        let text = self.text.trim();
        text.parse().map_err(|_| E::invalid_value(Unexpected::Other("text"), &expected))
    }

    /// Rejects a number beyond the type's range, which Rust parses as infinity.
    fn float<N: FromStr + Copy + Into<f64>>(&self, expected: &'static str) -> Result<N, E> {
        let number: N = self.parse("a number")?;
        if number.into().is_infinite() && self.text.contains(|c: char| c.is_ascii_digit()) {
            return Err(E::invalid_value(Unexpected::Other("number"), &expected));
        }
        Ok(number)
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $expected:literal)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
            visitor.$visit(self.parse($expected)?)
        }
    )*};
}

impl<'de, E: Error> Deserializer<'de> for Scalar<'_, E> {
    type Error = E;

    numbers! {
        deserialize_i8 visit_i8 "an i8"
        deserialize_i16 visit_i16 "an i16"
        deserialize_i32 visit_i32 "an i32"
        deserialize_i64 visit_i64 "an i64"
        deserialize_i128 visit_i128 "an i128"
        deserialize_u8 visit_u8 "a u8"
        deserialize_u16 visit_u16 "a u16"
        deserialize_u32 visit_u32 "a u32"
        deserialize_u64 visit_u64 "a u64"
        deserialize_u128 visit_u128 "a u128"
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_f32(self.float("an f32")?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_f64(self.float("an f64")?)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_str(self.text)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        match self.text.trim() {
            "true" | "1" => visitor.visit_bool(true),
            "false" | "0" => visitor.visit_bool(false),
            _ => Err(E::invalid_value(Unexpected::Other("text"), &"true or false")),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        if self.text.trim().is_empty() {
            visitor.visit_unit()
        } else {
            Err(E::invalid_value(Unexpected::Other("text"), &"nothing"))
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, E> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, E> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, E> {
        visitor.visit_enum(self.text.into_deserializer())
    }

    serde::forward_to_deserialize_any! {
        char str string bytes byte_buf seq tuple tuple_struct map struct identifier ignored_any
    }
}
