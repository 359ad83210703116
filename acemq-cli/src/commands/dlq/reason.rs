//! Grouping failure reasons that differ only in ids.

/// A short number after one of these words describes the failure rather than the message.
const BEFORE_CODES: [&str; 6] = ["code", "errno", "exhausted", "http", "sqlstate", "status"];
/// The length of a SQLSTATE.
const LONGEST_CODE: usize = 5;

/// Replaces every word that contains a digit, and every email address, with `*`. Status codes and
/// attempt counts are kept.
pub(crate) fn mask_ids(reason: &str) -> String {
    let is_in_word = |c: char| c.is_alphanumeric() || "-_.@+".contains(c);
    let (mut masked, mut previous) = (String::new(), "");
    for part in reason.split_inclusive(|c| !is_in_word(c)) {
        let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
        let is_code = word.len() <= LONGEST_CODE
            && BEFORE_CODES.iter().any(|before| before.eq_ignore_ascii_case(previous));
        let is_id = !is_code && word.contains(|c: char| c.is_numeric() || c == '@');
        masked.push_str(if is_id { "*" } else { word });
        masked.push_str(&part[word.len()..]);
        if !word.is_empty() {
            previous = word;
        }
    }
    masked
}

#[cfg(test)]
mod tests {
    use super::mask_ids;

    #[test]
    fn ids_are_masked_and_codes_are_kept() {
        for (reason, masked) in [
            ("order o-17 not found.", "order * not found."),
            ("no row 'c0ffee00-dead-beef-abcd-aaaaaaaaaaaa'", "no row '*'"),
            ("GET /orders/17?user=ada@example.com", "GET /orders/*?user=*"),
            ("10.0.0.7:5432 timed out after 1.5s.", "*:* timed out after *."),
            ("exhausted 5 attempts: HTTP 503", "exhausted 5 attempts: HTTP 503"),
            ("status: 404, code 12345678", "status: 404, code *"),
            ("注文 ４２ – größe", "注文 * – größe"),
            ("", ""),
        ] {
            assert_eq!(mask_ids(reason), masked);
        }
    }
}
