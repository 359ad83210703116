//! Bounds-checked primitives of the Avro binary encoding.
//!
//! apache-avro's decoder trusts lengths, has no depth limit and pads truncated input with nulls, so
//! it is not used for message bodies.

use super::{
    super::not_utf8,
    layout::{Layout, ROOT, Record, Shape, TypeId},
};
use crate::util::counted;

/// The nesting limit, which allows 64 records that are each inside a union. Debug builds use much
/// stack per level.
pub(super) const MAX_DEPTH: usize = 128;

/// How far the total item count may exceed the body length. Items such as null take no bytes, so a
/// tiny body could otherwise declare billions.
const SPARE_ITEMS: u64 = 4_096;

/// The bytes that reader defaults may add beyond four times the body length. Every record can
/// expand by all its defaults, so a small body could otherwise exhaust memory.
const SPARE_DEFAULTS: usize = 64 << 20;

/// An error message without the operation that failed.
pub(super) type Fault = String;

/// A bounds-checked cursor over a body.
#[derive(Clone)]
pub(super) struct Data<'a> {
    rest: &'a [u8],
    /// The remaining budget of array and map items.
    items: u64,
    /// The remaining budget of bytes for reader defaults.
    defaults: usize,
    depth: usize,
    /// Whether [`skip`](Self::skip) validates strings.
    checks_text: bool,
    /// The innermost field that could not be read.
    pub(super) failed_field: Option<String>,
}

impl<'a> Data<'a> {
    pub(super) fn new(body: &'a [u8]) -> Self {
        Self {
            rest: body,
            items: body.len() as u64 + SPARE_ITEMS,
            defaults: body.len().saturating_mul(4).saturating_add(SPARE_DEFAULTS),
            depth: 0,
            checks_text: false,
            failed_field: None,
        }
    }

    /// Whether the body is one valid datum of its writer schema.
    pub(super) fn is_well_formed(body: &'a [u8], writer: &Layout) -> bool {
        let mut data = Self { checks_text: true, ..Self::new(body) };
        data.skip(writer, ROOT).and_then(|()| data.end()).is_ok()
    }

    /// Notes a failure in a field. The enclosing fields fail after it.
    pub(super) fn failed_in(&mut self, field: &str) {
        self.failed_field.get_or_insert_with(|| field.to_owned());
    }

    /// Charges a reader default against the budget.
    pub(super) fn default(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        match self.defaults.checked_sub(bytes.len()) {
            Some(defaults) => self.defaults = defaults,
            None => return Err("the reader schema's defaults exceed the size limit".to_owned()),
        }
        Ok(())
    }

    /// Fails if there are trailing bytes.
    pub(super) fn end(&self) -> Result<(), Fault> {
        match self.rest.len() {
            0 => Ok(()),
            1 => Err("1 trailing byte".to_owned()),
            more => Err(format!("{more} trailing bytes")),
        }
    }

    pub(super) fn take(&mut self, bytes: usize) -> Result<&'a [u8], Fault> {
        let (taken, rest) = self.rest.split_at_checked(bytes).ok_or_else(|| {
            format!("unexpected end of input, {} missing", counted(bytes - self.rest.len(), "byte"))
        })?;
        self.rest = rest;
        Ok(taken)
    }

    pub(super) fn take_rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    pub(super) fn long(&mut self) -> Result<i64, Fault> {
        let mut bits = 0;
        for (place, byte) in self.rest.iter().enumerate() {
            // The tenth byte can hold only the 64th bit.
            if place == 9 && *byte > 1 {
                return Err("a number has more than 64 bits".to_owned());
            }
            bits |= u64::from(byte & 0x7f) << (7 * place);
            if byte & 0x80 == 0 {
                self.rest = &self.rest[place + 1..];
                return Ok((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
            }
        }
        Err("unexpected end of input in a number".to_owned())
    }

    pub(super) fn int(&mut self) -> Result<i32, Fault> {
        let long = self.long()?;
        i32::try_from(long).map_err(|_| format!("{long} is out of range for an int"))
    }

    pub(super) fn boolean(&mut self) -> Result<u8, Fault> {
        match self.take(1)?[0] {
            byte @ (0 | 1) => Ok(byte),
            byte => Err(format!("invalid boolean {byte}")),
        }
    }

    /// Reads length-prefixed bytes.
    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let length = self.long()?;
        let length = usize::try_from(length).map_err(|_| format!("invalid length {length}"))?;
        self.take(length)
    }

    pub(super) fn text(&mut self) -> Result<&'a str, Fault> {
        std::str::from_utf8(self.bytes()?)
            .map_err(|fault| format!("invalid string: {}", not_utf8(fault)))
    }

    pub(super) fn float(&mut self) -> Result<f32, Fault> {
        self.take(4).map(|bytes| f32::from_le_bytes(bytes.try_into().unwrap_or_default()))
    }

    pub(super) fn double(&mut self) -> Result<f64, Fault> {
        self.take(8).map(|bytes| f64::from_le_bytes(bytes.try_into().unwrap_or_default()))
    }

    /// Reads a union branch or enum symbol index, which must be below `of`.
    pub(super) fn choice(&mut self, of: usize) -> Result<usize, Fault> {
        let choice = self.long()?;
        let chosen = usize::try_from(choice).ok().filter(|chosen| *chosen < of);
        chosen.ok_or_else(|| format!("index {choice} is out of range for {of} branches or symbols"))
    }

    /// Returns the next choice without consuming it.
    pub(super) fn peek_choice(&self, of: usize) -> Option<usize> {
        Self::new(self.rest).choice(of).ok()
    }

    /// Reads the item count of the next array or map block. Zero marks the end.
    pub(super) fn block(&mut self) -> Result<u64, Fault> {
        let count = self.long()?;
        if count < 0 {
            // A negative count is followed by the block's size in bytes, which is not needed.
            self.long()?;
        }
        let count = count.unsigned_abs();
        self.items = self
            .items
            .checked_sub(count)
            .ok_or_else(|| format!("a block of {count} items exceeds the body size"))?;
        Ok(count)
    }

    /// Runs `read` one level deeper, enforcing [`MAX_DEPTH`].
    pub(super) fn nested<T, E: From<Fault>>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        if self.depth == MAX_DEPTH {
            return Err(format!("nested more than {MAX_DEPTH} deep").into());
        }
        self.depth += 1;
        let value = read(self)?;
        self.depth -= 1;
        Ok(value)
    }

    /// Skips a value.
    pub(super) fn skip(&mut self, layout: &Layout, id: TypeId) -> Result<(), Fault> {
        match layout.shape(id) {
            Shape::Null => Ok(()),
            Shape::Boolean => self.boolean().map(drop),
            Shape::Int => self.int().map(drop),
            Shape::Long => self.long().map(drop),
            Shape::Float => self.take(4).map(drop),
            Shape::Double => self.take(8).map(drop),
            Shape::String if self.checks_text => self.text().map(drop),
            Shape::Bytes | Shape::String => self.bytes().map(drop),
            Shape::Fixed { size, .. } => self.take(*size).map(drop),
            Shape::Enum { symbols, .. } => self.choice(symbols.len()).map(drop),
            Shape::Array(items) => self.nested(|data| data.each(|data| data.skip(layout, *items))),
            Shape::Map(values) => self.nested(|data| {
                data.each(|data| {
                    data.bytes()?;
                    data.skip(layout, *values)
                })
            }),
            Shape::Union(branches) => {
                let branch = branches[self.choice(branches.len())?];
                self.nested(|data| data.skip(layout, branch))
            }
            Shape::Record(Record { fields, .. }) => self.nested(|data| {
                fields.iter().try_for_each(|field| data.skip(layout, field.of_type))
            }),
        }
    }

    /// Reads the items of all blocks.
    pub(super) fn each(
        &mut self,
        mut read: impl FnMut(&mut Self) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        loop {
            let count = self.block()?;
            if count == 0 {
                return Ok(());
            }
            for _ in 0..count {
                read(self)?;
            }
        }
    }
}

/// Writes a zigzag varint.
pub(super) fn put_long(out: &mut Vec<u8>, long: i64) {
    let mut bits = ((long << 1) ^ (long >> 63)).cast_unsigned();
    while bits > 0x7f {
        out.push((bits & 0x7f) as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

/// Writes a length, a count or an index.
pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    put_long(out, i64::try_from(count).unwrap_or(i64::MAX));
}

/// Writes length-prefixed bytes.
pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}
