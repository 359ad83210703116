//! Bounds label cardinality, because routing keys and message types may contain ids.

use std::{borrow::Cow, collections::BTreeMap, sync::OnceLock};

use super::generated::stem_of;
use crate::util::sync::RwLock;

/// The label value of the overflow series.
pub(super) const OTHER: &str = "other";

/// The longest label value in bytes. Only a message type can be longer: it is a header.
const MAX_VALUE: usize = 255;

/// Each value is a stem and a suffix, so that looking up a shortened name does not allocate.
type ByValues<'a, const N: usize, M> = BTreeMap<[(Cow<'a, str>, &'static str); N], M>;

/// Meters by the values of `N` labels. Once it is full, new values share one meter.
#[derive(Debug)]
pub(super) struct Bounded<const N: usize, M> {
    capacity: usize,
    known: RwLock<ByValues<'static, N, M>>,
    other: OnceLock<M>,
}

impl<const N: usize, M: Clone> Bounded<N, M> {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, known: RwLock::default(), other: OnceLock::new() }
    }

    /// Returns the meter for these values. Allocates only to create one.
    pub(super) fn get(&self, values: [&str; N], make: impl FnOnce([&str; N]) -> M) -> M {
        let values = values.map(label_value);
        let wanted = values.map(|(text, star)| (Cow::Borrowed(text), star));
        let find = |known: &ByValues<'static, N, M>| {
            let known: &ByValues<'_, N, M> = known;
            // `other` is set only once the map is full.
            known.get(&wanted).or_else(|| self.other.get()).cloned()
        };
        if let Some(meter) = find(&self.known.read()) {
            return meter;
        }
        let mut known = self.known.write();
        if let Some(meter) = find(&known) {
            return meter;
        }
        if known.len() >= self.capacity {
            return self.other.get_or_init(|| make([OTHER; N])).clone();
        }
        let labels = values.map(|(text, star)| format!("{text}{star}"));
        let meter = make(labels.each_ref().map(String::as_str));
        known.insert(values.map(|(text, star)| (Cow::Owned(text.to_owned()), star)), meter.clone());
        meter
    }
}

/// A name's label value: its stem, and `*` if the rest was generated.
fn label_value(name: &str) -> (&str, &'static str) {
    if name.len() > MAX_VALUE {
        return (OTHER, "");
    }
    stem_of(name).map_or((name, ""), |stem| (stem, "*"))
}
