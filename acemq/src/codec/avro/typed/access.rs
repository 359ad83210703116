//! Gives the parts of records, arrays and maps to serde's visitors.

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, value::StrDeserializer};

use super::{
    super::{
        data::Data,
        layout::{Field, TypeId},
    },
    Context, Failure, Typed,
};
use crate::codec::scalar::Scalar;

/// A record's unread fields.
pub(super) struct Fields<'a, 'f, 'de> {
    pub(super) data: &'a mut Data<'de>,
    pub(super) context: &'a Context<'a>,
    pub(super) rest: std::slice::Iter<'f, Field>,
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

pub(super) struct TupleFields<'a, 'b, 'f, 'de>(pub(super) &'a mut Fields<'b, 'f, 'de>);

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

pub(super) struct One<'a, 'de>(pub(super) Option<Typed<'a, 'de>>);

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
pub(super) struct Items<'a, 'de> {
    pub(super) data: &'a mut Data<'de>,
    pub(super) context: &'a Context<'a>,
    pub(super) of_type: TypeId,
    /// The items left in the current block.
    pub(super) block: u64,
    pub(super) ended: bool,
}

impl<'de> Items<'_, 'de> {
    /// Advances to the next item. Returns `false` at the end.
    pub(super) fn next(&mut self) -> Result<bool, Failure> {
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
