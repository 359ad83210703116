//! The few AMQP 1.0 types that a lookup writes and reads.

use bytes::{Buf as _, BufMut as _};

use crate::envelope::HeaderValue;

pub(super) const NULL: &[u8] = &[0x40];
pub(super) const TRUE: &[u8] = &[0x41];
pub(super) const FALSE: &[u8] = &[0x42];

pub(super) fn uint(number: u32) -> Vec<u8> {
    [&[0x70][..], &number.to_be_bytes()].concat()
}

pub(super) fn binary(bytes: &[u8]) -> Vec<u8> {
    sized(0xb0, bytes)
}

pub(super) fn string(text: &str) -> Vec<u8> {
    sized(0xb1, text.as_bytes())
}

pub(super) fn symbol(name: &str) -> Vec<u8> {
    sized(0xb3, name.as_bytes())
}

/// Keys and values alternate.
pub(super) fn map(items: &[&[u8]]) -> Vec<u8> {
    compound(0xd1, items)
}

/// A performative or a message section with these fields.
pub(super) fn composite(descriptor: u8, fields: &[&[u8]]) -> Vec<u8> {
    described(descriptor, &compound(0xd0, fields))
}

pub(super) fn described(descriptor: u8, value: &[u8]) -> Vec<u8> {
    [&[0x00, 0x53, descriptor], value].concat()
}

fn compound(code: u8, items: &[&[u8]]) -> Vec<u8> {
    sized(code, &[&(items.len() as u32).to_be_bytes(), &*items.concat()].concat())
}

fn sized(code: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = vec![code];
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
    out
}

/// An encoded value. Its items are decoded on demand, so no input causes recursion.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    pub(super) descriptor: Option<u8>,
    code: u8,
    bytes: &'a [u8],
}

/// The consecutive values of `input`, up to the first that is malformed.
pub(super) fn values(mut input: &[u8]) -> impl Iterator<Item = Value<'_>> {
    std::iter::from_fn(move || {
        let (descriptor, code, mut rest) = match input {
            [0x00, 0x53, descriptor, code, rest @ ..] => (Some(*descriptor), *code, rest),
            [code, rest @ ..] => (None, *code, rest),
            [] => return None,
        };
        // The upper half of a format code gives the width of every type.
        let length = match code >> 4 {
            0x4 => 0,
            width @ 0x5..=0x9 => 1 << (width - 0x5),
            0xa | 0xc | 0xe => rest.try_get_u8().ok()?.into(),
            0xb | 0xd | 0xf => rest.try_get_u32().ok()? as usize,
            _ => return None,
        };
        let bytes;
        (bytes, input) = rest.split_at_checked(length)?;
        Some(Value { descriptor, code, bytes })
    })
}

impl<'a> Value<'a> {
    /// The fields of a list, or the alternating keys and values of a map.
    pub(super) fn items(self) -> impl Iterator<Item = Self> {
        let items = match self.code {
            0xc0 | 0xc1 => self.bytes.get(1..),
            0xd0 | 0xd1 => self.bytes.get(4..),
            _ => None,
        };
        values(items.unwrap_or_default())
    }

    pub(super) fn entries(self) -> impl Iterator<Item = (&'a str, Self)> {
        let mut items = self.items();
        std::iter::from_fn(move || Some((items.next()?.as_str()?, items.next()?)))
    }

    pub(super) fn get(self, key: &str) -> Option<Self> {
        self.entries().find_map(|(name, value)| (name == key).then_some(value))
    }

    pub(super) fn as_str(self) -> Option<&'a str> {
        str::from_utf8(self.bytes).ok().filter(|_| matches!(self.code, 0xa1 | 0xb1 | 0xa3 | 0xb3))
    }

    pub(super) fn as_bool(self) -> Option<bool> {
        match self.code {
            0x41 | 0x42 => Some(self.code == 0x41),
            0x56 => Some(self.bytes == [1]),
            _ => None,
        }
    }

    pub(super) fn as_i64(mut self) -> Option<i64> {
        let width = self.bytes.len();
        match self.code {
            0x43 | 0x44 => Some(0),
            0x50 | 0x52 | 0x53 | 0x60 | 0x70 | 0x80 => self.bytes.get_uint(width).try_into().ok(),
            0x51 | 0x54 | 0x55 | 0x61 | 0x71 | 0x81 => Some(self.bytes.get_int(width)),
            _ => None,
        }
    }

    /// Any type that no queue setting has becomes `Null`.
    pub(super) fn to_argument(self) -> HeaderValue {
        let text = self.as_str().map(HeaderValue::from);
        let number = self.as_i64().map(HeaderValue::I64);
        text.or(number)
            .or_else(|| self.as_bool().map(HeaderValue::Bool))
            .unwrap_or(HeaderValue::Null)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn map_of_every_width_is_read() {
        let short = [0xc1, 9, 4, 0xa1, 1, b'a', 0x54, 0xff, 0xa3, 0, 0x43];
        let long = map(&[&string("a"), &[0x61, 0xff, 0xff], &symbol(""), &uint(0)]);
        for encoded in [&short[..], &long] {
            let entries = values(encoded).next().unwrap().entries();
            let read = Vec::from_iter(entries.map(|(key, value)| (key, value.as_i64())));
            assert_eq!(read, [("a", Some(-1)), ("", Some(0))]);
        }
    }

    proptest! {
        #[test]
        fn any_input_yields_values_within_it(input: Vec<u8>) {
            for value in values(&input).flat_map(|value| value.items().chain([value])) {
                value.to_argument();
                prop_assert!(value.bytes.len() < input.len());
            }
        }
    }
}
