//! Compares each entity's commit order with the order of its effects.

use std::collections::{BTreeMap, BTreeSet};

/// Each entity's orders, by their number.
pub(crate) type Sequences = BTreeMap<String, BTreeMap<u64, String>>;

/// Returns the first difference of each entity whose sequences differ.
pub(super) fn differences(committed: &Sequences, applied: &Sequences) -> Vec<String> {
    let entities: BTreeSet<&String> = committed.keys().chain(applied.keys()).collect();
    let first_difference = |entity: &String| {
        let [committed, applied] = [committed, applied].map(|all| all.get(entity));
        let numbers = committed.into_iter().chain(applied).flat_map(BTreeMap::keys);
        let at = |number: &u64| {
            [committed, applied].map(|orders| {
                orders.and_then(|orders| orders.get(number)).map_or("nothing", String::as_str)
            })
        };
        let differs = |number: &&u64| matches!(at(number), [one, other] if one != other);
        let number = numbers.filter(differs).min()?;
        let [committed, applied] = at(number);
        Some(format!("{entity}, event {number}: {committed} was committed, {applied} was applied"))
    };
    entities.into_iter().filter_map(first_difference).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One entity, with an order per letter.
    fn sequence(orders: &str) -> Sequences {
        let mut sequences = Sequences::new();
        for (number, order) in (1..).zip(orders.chars()) {
            sequences.entry("e".to_owned()).or_default().insert(number, order.to_string());
        }
        sequences
    }

    #[test]
    fn swapped_missing_and_repeated_effects_are_differences() {
        assert!(differences(&sequence("abc"), &sequence("abc")).is_empty());
        for (committed, applied, expected) in [
            ("abc", "acb", "e, event 2: b was committed, c was applied"),
            ("abc", "ab", "e, event 3: c was committed, nothing was applied"),
            ("abc", "abcc", "e, event 4: nothing was committed, c was applied"),
            ("a", "", "e, event 1: a was committed, nothing was applied"),
            ("", "a", "e, event 1: nothing was committed, a was applied"),
        ] {
            assert_eq!(differences(&sequence(committed), &sequence(applied)), [expected]);
        }
    }
}
