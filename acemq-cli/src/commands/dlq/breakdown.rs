//! The unmasked reasons of the messages in a preview.
//!
//! Masking is a guess, so a preview shows what each group consists of. The bound is per group,
//! because one cause with an id in each reason would otherwise fill the list.
//!
//! A preview has up to five reasons for each of the eight largest groups. Without a filter, a queue
//! that is not safe to read is only counted.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::Serialize;

const SHOWN_GROUPS: usize = 8;
const SHOWN_PER_GROUP: usize = 5;
const COUNTED_GROUPS: usize = 1_000;
const COUNTED_PER_GROUP: usize = 100;
/// Reasons are compared and shown up to this many bytes.
const MAX_REASON: usize = 4_096;

#[derive(Default)]
pub(crate) struct Breakdown {
    total: u64,
    groups: BTreeMap<String, Group>,
}

#[derive(Default)]
struct Group {
    total: u64,
    /// In the order of their first messages.
    reasons: Vec<Row>,
}

/// The messages of one reason, or a remainder.
#[derive(Clone, Serialize)]
pub(crate) struct Row {
    pub(crate) count: u64,
    /// The first message with this reason. A remainder has none.
    pub(crate) sample: Option<String>,
    pub(crate) reason: String,
}

impl Breakdown {
    pub(crate) fn add(&mut self, masked: &str, reason: &str, message: &str) {
        let [masked, reason] =
            [masked, reason].map(|text| &text[..text.floor_char_boundary(MAX_REASON)]);
        self.total += 1;
        if self.groups.len() == COUNTED_GROUPS && !self.groups.contains_key(masked) {
            return;
        }
        let group = self.groups.entry(masked.to_owned()).or_default();
        group.total += 1;
        if let Some(row) = group.reasons.iter_mut().find(|row| row.reason == reason) {
            row.count += 1;
        } else if group.reasons.len() < COUNTED_PER_GROUP {
            let sample = Some(message.to_owned());
            group.reasons.push(Row { count: 1, sample, reason: reason.to_owned() });
        }
    }

    /// The most frequent reasons of the largest groups. The counts add up to all messages.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let mut groups = Vec::from_iter(&self.groups);
        groups.sort_by_key(|(_, group)| Reverse(group.total));
        let rows = groups.into_iter().take(SHOWN_GROUPS).flat_map(|(masked, group)| {
            let mut rows = group.reasons.clone();
            rows.sort_by_key(|row| Reverse(row.count));
            rows.truncate(SHOWN_PER_GROUP);
            with_remainder(rows, group.total, format!("more like {masked}"))
        });
        with_remainder(rows.collect(), self.total, "with other reasons".to_owned())
    }
}

fn with_remainder(mut rows: Vec<Row>, total: u64, reason: String) -> Vec<Row> {
    let count = total - rows.iter().map(|row| row.count).sum::<u64>();
    rows.extend((count > 0).then_some(Row { count, sample: None, reason }));
    rows
}

#[cfg(test)]
mod tests {
    use super::Breakdown;

    #[test]
    fn many_distinct_reasons_hide_no_group_and_lose_no_count() {
        let mut breakdown = Breakdown::default();
        (0..500).for_each(|n| breakdown.add("no order *", &format!("no order {n}"), "a"));
        (0..2).for_each(|_| breakdown.add("declined", "declined", "b"));
        (0..2_000).for_each(|n| breakdown.add(&format!("x{n}"), &format!("x{n}"), "c"));
        let rows = breakdown.rows();
        let shown = Vec::from_iter(rows.iter().map(|row| (row.count, &*row.reason)));
        assert_eq!(
            shown[4..7],
            [(1, "no order 4"), (495, "more like no order *"), (2, "declined")]
        );
        assert_eq!(shown[13..], [(1_994, "with other reasons")]);
    }
}
