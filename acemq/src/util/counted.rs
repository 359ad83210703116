//! Pluralization for messages.

use std::fmt::Display;

/// Formats a count with a noun whose plural ends in `s`: `1 byte`, `2 bytes`.
pub(crate) fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn counted_pluralizes_except_for_one() {
        let said: Vec<_> = [0_u64, 1, 2, 11, 101].map(|count| counted(count, "byte")).into();
        assert_eq!(said, ["0 bytes", "1 byte", "2 bytes", "11 bytes", "101 bytes"]);
    }
}
