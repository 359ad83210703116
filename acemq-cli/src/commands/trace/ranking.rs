//! Selects the closest matches, and counts the others.
//!
//! Of the matches inside a word, only the newest is shown. If a saga instance has the text as its
//! id, the headline is about that instance, and leaves out those that only contain the text.
//!
//! The closest match is a whole id, key, header value or JSON value. Then come a whole word, and
//! part of a word. Case and the layout of JSON are ignored, so the term `"booking": 5000` tells a
//! booking from an amount.

use std::{cmp::Reverse, collections::BTreeMap, time::SystemTime};

use super::story::Entry;
use crate::search::{Fit, Match};

/// How many matches of each kind are shown if the term is only ever part of a word. It is then
/// probably an id that does not exist.
const PARTIAL_LIMIT: usize = 1;

/// Orders matches by fit, then by whether the term is their id, then by age.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// `None` if it is only related to a match.
    fit: Option<Fit>,
    is_id: bool,
    at: Option<SystemTime>,
    /// The same for a record and its dead letter, which count as one match.
    name: String,
    is_trouble: bool,
}

impl Rank {
    pub(super) fn new(matched: Option<&Match>, at: Option<SystemTime>, name: &str) -> Self {
        let is_id = matched.is_some_and(Match::is_id);
        let fit = matched.map(|matched| matched.fit);
        Self { fit, is_id, at, name: name.to_owned(), is_trouble: false }
    }

    /// Marks a match that the headline must count even if it is not shown.
    pub(super) fn in_trouble(self, is_trouble: bool) -> Self {
        Self { is_trouble, ..self }
    }
}

/// The matches that a story does not show.
pub(super) struct Hidden {
    pub(super) looser: u64,
    pub(super) in_trouble: u64,
    /// Whether the limit has left out a close match.
    pub(super) is_limited: bool,
}

pub(super) struct Ranking {
    limit: usize,
    is_loose: bool,
    /// The closest fit so far.
    pub(super) best: Fit,
    /// The matches that were not selected, each with whether it is in trouble.
    omitted: BTreeMap<String, (Fit, bool)>,
    /// Whether a search has stopped at the limit.
    pub(super) has_stopped: bool,
}

impl Ranking {
    pub(super) fn new(limit: usize, is_loose: bool) -> Self {
        Self { limit, is_loose, best: Fit::Part, omitted: BTreeMap::new(), has_stopped: false }
    }

    /// The loosest fit that is shown.
    pub(super) fn floor(&self) -> Fit {
        if self.is_loose { Fit::Part } else { self.best }
    }

    /// Whether a sample of the partial matches is shown, for lack of a closer one.
    pub(super) fn is_sample(&self) -> bool {
        self.best == Fit::Part && !self.is_loose
    }

    pub(super) fn consider(&mut self, ranks: impl IntoIterator<Item = Rank>) {
        self.best = ranks.into_iter().filter_map(|rank| rank.fit).fold(self.best, Fit::max);
    }

    /// Keeps the closest and newest matches, up to the limit.
    pub(super) fn select<T>(&mut self, found: &mut Vec<T>, rank: impl Fn(&T) -> Rank) {
        self.consider(found.iter().map(&rank));
        found.sort_by_cached_key(|item| Reverse(rank(item)));
        let limit = if self.is_sample() { self.limit.min(PARTIAL_LIMIT) } else { self.limit };
        let close = found.partition_point(|item| rank(item).fit >= Some(self.floor()));
        self.omit(found.drain(close.min(limit)..).map(|item| rank(&item)));
    }

    pub(super) fn omit(&mut self, ranks: impl IntoIterator<Item = Rank>) {
        for Rank { fit, name, is_trouble, .. } in ranks {
            let Some(fit) = fit else { continue };
            let known = self.omitted.entry(name).or_insert((fit, is_trouble));
            *known = (fit.max(known.0), is_trouble || known.1);
        }
    }

    pub(super) fn missing_from(mut self, entries: &[Entry]) -> Hidden {
        for entry in entries {
            self.omitted.remove(entry.name());
        }
        let omitted = self.omitted.values();
        let looser = omitted.clone().filter(|(fit, _)| self.is_sample() || *fit < self.floor());
        let looser = looser.count();
        Hidden {
            looser: looser as u64,
            in_trouble: omitted.filter(|(_, is_trouble)| *is_trouble).count() as u64,
            is_limited: self.has_stopped || looser < self.omitted.len(),
        }
    }
}
