//! The header table.
//!
//! Common headers have fixed slots, which saves a dozen allocations per message. The rest are in a
//! map.

use std::{
    fmt, mem,
    ops::{Deref, DerefMut},
    sync::OnceLock,
};

use super::{
    ATTEMPT, CAUSATION, CORRELATION, FIRST_SEEN, HeaderValue, Headers, ID, ORIGIN, TYPE, VERSION,
    encoded_len,
};
use crate::util::SmallString;

/// All headers of a message.
///
/// Dereferencing builds one map of all headers on first use, which allocates. Hot paths use the
/// inherent methods instead.
#[derive(Clone, Default)]
pub(crate) struct HeaderTable {
    known: [Option<Scalar>; KnownHeader::ALL.len()],
    /// Never contains a header whose slot is filled.
    others: Headers,
    whole: OnceLock<Headers>,
}

/// A header that has a fixed slot.
#[derive(Clone, Copy)]
pub(crate) enum KnownHeader {
    Attempt,
    Causation,
    Correlation,
    FirstSeen,
    Id,
    Origin,
    Type,
    Version,
}

/// A slot's value. The AceMQ libraries write only these types.
#[derive(Clone, Debug)]
pub(crate) enum Scalar {
    Text(SmallString),
    I32(i32),
    I64(i64),
}

impl KnownHeader {
    const ALL: [Self; 8] = [
        Self::Attempt,
        Self::Causation,
        Self::Correlation,
        Self::FirstSeen,
        Self::Id,
        Self::Origin,
        Self::Type,
        Self::Version,
    ];

    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name().as_bytes() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Attempt => ATTEMPT,
            Self::Causation => CAUSATION,
            Self::Correlation => CORRELATION,
            Self::FirstSeen => FIRST_SEEN,
            Self::Id => ID,
            Self::Origin => ORIGIN,
            Self::Type => TYPE,
            Self::Version => VERSION,
        }
    }
}

impl HeaderTable {
    /// Returns the filled slots.
    pub(crate) fn known(&self) -> impl Iterator<Item = (&'static str, &Scalar)> {
        KnownHeader::ALL.into_iter().filter_map(|known| Some((known.name(), self.scalar(known)?)))
    }

    /// Returns the headers that are not in a slot, including all application headers.
    pub(crate) fn others(&self) -> &Headers {
        &self.others
    }

    /// Must not be used to add a header that has a slot.
    pub(crate) fn others_mut(&mut self) -> &mut Headers {
        self.whole.take();
        &mut self.others
    }

    pub(crate) fn get(&self, name: &str) -> Option<&HeaderValue> {
        match KnownHeader::named(name.as_bytes()) {
            Some(_) => (**self).get(name),
            None => self.others.get(name),
        }
    }

    /// Returns the header if it is text.
    pub(crate) fn get_str(&self, known: KnownHeader) -> Option<&str> {
        match self.scalar(known) {
            Some(Scalar::Text(text)) => Some(text),
            _ => self.others.get(known.name())?.as_str(),
        }
    }

    /// Returns the value in the header's slot.
    pub(super) fn scalar(&self, known: KnownHeader) -> Option<&Scalar> {
        self.known[known as usize].as_ref()
    }

    pub(crate) fn put(&mut self, known: KnownHeader, value: Scalar) {
        self.whole.take();
        if !self.others.is_empty() {
            self.others.remove(known.name());
        }
        self.known[known as usize] = Some(value);
    }

    pub(crate) fn insert(&mut self, name: String, value: HeaderValue) {
        self.vacate(&name);
        self.others.insert(name, value);
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<HeaderValue> {
        self.vacate(name).map(Into::into).or_else(|| self.others.remove(name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.others.is_empty() && self.known().next().is_none()
    }

    /// Returns the table's length on the wire, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        let known = self.known().map(|(name, value)| 1 + name.len() + value.encoded_len());
        encoded_len(&self.others) + known.sum::<usize>()
    }

    fn vacate(&mut self, name: &str) -> Option<Scalar> {
        self.whole.take();
        self.known[KnownHeader::named(name.as_bytes())? as usize].take()
    }
}

impl Scalar {
    fn encoded_len(&self) -> usize {
        1 + match self {
            Self::Text(text) => 4 + text.len(),
            Self::I32(_) => 4,
            Self::I64(_) => 8,
        }
    }
}

impl From<Scalar> for HeaderValue {
    fn from(value: Scalar) -> Self {
        match value {
            Scalar::Text(text) => Self::Text(text.into()),
            Scalar::I32(number) => Self::I32(number),
            Scalar::I64(number) => Self::I64(number),
        }
    }
}

impl From<Headers> for HeaderTable {
    fn from(others: Headers) -> Self {
        Self { others, ..Self::default() }
    }
}

impl From<HeaderTable> for Headers {
    fn from(mut table: HeaderTable) -> Self {
        mem::take(&mut *table)
    }
}

impl Deref for HeaderTable {
    type Target = Headers;

    fn deref(&self) -> &Headers {
        if self.known().next().is_none() {
            return &self.others;
        }
        self.whole.get_or_init(|| {
            let mut whole = self.others.clone();
            whole.extend(self.known().map(|(name, value)| (name.to_owned(), value.clone().into())));
            whole
        })
    }
}

impl DerefMut for HeaderTable {
    fn deref_mut(&mut self) -> &mut Headers {
        self.whole.take();
        for known in KnownHeader::ALL {
            if let Some(value) = self.known[known as usize].take() {
                self.others.insert(known.name().to_owned(), value.into());
            }
        }
        &mut self.others
    }
}

impl PartialEq for HeaderTable {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for HeaderTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::envelope::{ReadContext, read};

    fn scalars() -> impl Strategy<Value = Scalar> {
        prop_oneof![
            "|[ 0-9]{1,3}|.{0,50}".prop_map(|text| Scalar::Text(text.into())),
            any::<i32>().prop_map(Scalar::I32),
            any::<i64>().prop_map(Scalar::I64),
        ]
    }

    proptest! {
        #[test]
        fn header_table_matches_map_model(
            changes in prop::collection::vec((0..8, 0..=KnownHeader::ALL.len(), scalars()), 0..30),
        ) {
            let mut table = HeaderTable::default();
            let mut map = Headers::new();
            for (change, name, value) in changes {
                let name = KnownHeader::ALL.get(name).map_or("x-tenant", |known| known.name());
                if change == 0 {
                    prop_assert_eq!(table.remove(name), map.remove(name));
                } else {
                    map.insert(name.to_owned(), value.clone().into());
                    match (change, KnownHeader::named(name.as_bytes())) {
                        (1, _) => table.extend([(name.to_owned(), value.into())]),
                        (2, _) | (_, None) => table.insert(name.to_owned(), value.into()),
                        (_, Some(known)) => table.put(known, value),
                    }
                }
                prop_assert_eq!(&*table, &map);
                prop_assert_eq!(table.get(name), map.get(name));
                prop_assert_eq!(table.get_str(KnownHeader::Id), map.get(ID).and_then(HeaderValue::as_str));
                prop_assert_eq!(table.is_empty(), map.is_empty());
                prop_assert_eq!(table.encoded_len(), encoded_len(&map));
                let context = ReadContext { message_id: Some("id"), ..ReadContext::default() };
                prop_assert_eq!(read(&table, context), read(&map.clone().into(), context));
            }
        }
    }
}
