//! Parsing durations such as 30s, 5m and 1h 30m.

use std::time::Duration;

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
