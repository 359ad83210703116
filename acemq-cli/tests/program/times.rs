//! Times as the CLI and the databases write them.

use std::time::SystemTime;

use jiff::Timestamp;

fn timestamp(at: SystemTime) -> Timestamp {
    Timestamp::try_from(at).expect("a time of this era")
}

pub(crate) fn rfc3339(at: SystemTime) -> String {
    timestamp(at).to_string()
}

pub(crate) fn parse_rfc3339(text: &str) -> Option<SystemTime> {
    text.parse::<Timestamp>().ok()?.try_into().ok()
}

/// In UTC, with microseconds and without quotes.
pub(crate) fn sql_time(at: SystemTime) -> String {
    timestamp(at).strftime("%Y-%m-%d %H:%M:%S%.6f").to_string()
}
