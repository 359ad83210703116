//! Learns the variants of Rust enums and caches how they match a schema's unions.
//!
//! serde reveals one variant per call, so the first decode of an enum restarts once per variant.

use std::{
    any::type_name,
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use serde::de::{
    DeserializeSeed, EnumAccess, Error as _, VariantAccess, Visitor,
    value::{Error, UsizeDeserializer},
};

use super::union::{Match, Payload, RustEnum, Union};
use crate::{codec::probe::Target, util::sync::RwLock};

/// Identifies an enum on a union. Visitors have no `TypeId`, so addresses of static data stand in
/// for one; a type that has several addresses is merely learned more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    visitor: usize,
    variants: usize,
    branches: usize,
    optional: bool,
}

impl Key {
    pub(super) fn new<V>(union: Union<'_>, rust: RustEnum<'_>) -> Self {
        Self {
            visitor: type_name::<V>().as_ptr().addr(),
            variants: rust.variants.as_ptr().addr(),
            branches: union.branches.as_ptr().addr(),
            optional: rust.optional,
        }
    }
}

/// The matches for one schema. Its size depends on the program's types, not on messages.
pub(super) type MatchCache = RwLock<BTreeMap<Key, Vec<Match>>>;

/// The state of one decode, kept across its restarts.
pub(super) struct Variants<'a> {
    cache: &'a MatchCache,
    incomplete: RefCell<BTreeMap<Key, Vec<Payload>>>,
    probed: Cell<bool>,
}

impl<'a> Variants<'a> {
    pub(super) fn new(cache: &'a MatchCache) -> Self {
        Self { cache, incomplete: RefCell::default(), probed: Cell::new(false) }
    }

    /// Whether a probe has consumed a visitor since the last call.
    pub(super) fn must_restart(&self) -> bool {
        self.probed.take()
    }

    pub(super) fn get(&self, key: Key, branch: usize) -> Option<Match> {
        let cache = self.cache.read();
        cache.get(&key)?.get(branch).copied()
    }

    /// Probes the next variant, and caches the matches after the last one.
    pub(super) fn learn<'de>(
        &self,
        key: Key,
        union: Union<'_>,
        rust: RustEnum<'_>,
        visitor: impl Visitor<'de>,
    ) {
        self.probed.set(true);
        let mut incomplete = self.incomplete.borrow_mut();
        let payloads = incomplete.entry(key).or_default();
        let known = payloads.len();
        // A probe always ends in an error; its result is in `payloads`.
        let _ = visitor.visit_enum(Probe(payloads));
        if payloads.len() == known || payloads.len() >= rust.variants.len() {
            let matches = union.match_variants(RustEnum { payloads, ..rust });
            self.cache.write().insert(key, matches);
        }
    }
}

/// Appends the payload of the next variant, if there is one.
struct Probe<'a>(&'a mut Vec<Payload>);

impl Probe<'_> {
    fn found<T>(self, payload: Payload) -> Result<T, Error> {
        self.0.push(payload);
        Err(Error::custom("variant probe"))
    }
}

impl<'de> EnumAccess<'de> for Probe<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(UsizeDeserializer::<Error>::new(self.0.len()))?, self))
    }
}

impl<'de> VariantAccess<'de> for Probe<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.found(Payload::Unit)
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.found(Payload::Newtype(Target::of(seed)))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, _: V) -> Result<V::Value, Error> {
        self.found(Payload::Fields)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, Error> {
        self.found(Payload::Fields)
    }
}
