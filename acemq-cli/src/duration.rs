//! Parsing durations such as 30s, 5m and 1h 30m, and points in time.

use std::time::{Duration, SystemTime};

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// A hundred years. Clocks and databases cannot add every duration that can be written.
const MAX_DURATION: Duration = Duration::from_secs(36_525 * 86_400);

/// Parses the value of a flag or config setting.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration <= MAX_DURATION => Ok(duration),
        Ok(_) => Err("must be at most 100 years".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses a duration before now, or an RFC 3339 time. One without an offset is refused, because the
/// user may mean either local time or UTC.
pub(crate) fn parse_time(text: &str) -> Result<SystemTime, &'static str> {
    let text = text.trim();
    let ago = parse(text).ok().and_then(|duration| SystemTime::now().checked_sub(duration));
    ago.or_else(|| OffsetDateTime::parse(text, &Rfc3339).ok().map(SystemTime::from))
        .ok_or("expected a duration such as 2h, or a time such as 2026-03-06T21:30:00Z")
}
