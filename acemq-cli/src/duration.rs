//! Parsing durations such as 30s, 5m and 1h 30m, and points in time.
//!
//! A day has 24 hours, a month 30.44 days and a year 365.25 days. The last unit may have a fraction
//! if it is hours or smaller.

use std::time::{Duration, SystemTime};

use jiff::{Span, SpanRelativeTo, fmt::friendly::SpanParser};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// 365.25 days.
const YEAR: Duration = Duration::from_secs(31_557_600);
/// 30.44 days.
const MONTH: Duration = Duration::from_secs(2_630_016);
/// Clocks and databases cannot add every duration that can be written.
const MAX_DURATION: Duration = YEAR.saturating_mul(100);

/// Parses the value of a flag or config setting.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let span = match text.trim() {
        "0" => Some(Span::new()),
        // jiff would read the time of day 10:30:00 as a duration, and 1,500ms as 1.5 ms.
        text if text.contains([':', ',']) => None,
        text => SpanParser::new().parse_span(text).ok(),
    };
    span.and_then(length).filter(|length| *length <= MAX_DURATION).ok_or_else(|| {
        "expected a duration with units, such as 30s, 1h 30m or 7d, of at most 100 years".to_owned()
    })
}

/// The length of a span, whatever the date. `None` if it is negative.
fn length(span: Span) -> Option<Duration> {
    let years = YEAR * u32::try_from(span.get_years()).ok()?;
    let months = MONTH * u32::try_from(span.get_months()).ok()?;
    let rest = span.years(0).months(0).to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Some(years + months + Duration::try_from(rest).ok()?)
}

/// Parses an RFC 3339 time.
pub(crate) fn parse_timestamp(text: &str) -> Option<SystemTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok().map(SystemTime::from)
}

/// Parses a duration before now, or an RFC 3339 time. One without an offset is refused, because the
/// user may mean either local time or UTC.
pub(crate) fn parse_time(text: &str) -> Result<SystemTime, &'static str> {
    let text = text.trim();
    let ago = parse(text).ok().and_then(|duration| SystemTime::now().checked_sub(duration));
    ago.or_else(|| parse_timestamp(text))
        .ok_or("expected a duration such as 2h, or a time such as 2026-03-06T21:30:00Z")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::elapsed;

    const MINUTE: u64 = 60;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;

    #[test]
    fn duration_in_each_documented_notation_has_its_length() {
        for (text, seconds) in [
            ("0", 0),
            ("0s", 0),
            ("30s", 30),
            ("90sec", 90),
            ("1m", MINUTE),
            ("15min", 15 * MINUTE),
            ("24h", DAY),
            ("1h 30m", 90 * MINUTE),
            ("1h30m", 90 * MINUTE),
            ("1.5h", 90 * MINUTE),
            (" 2 hours ", 2 * HOUR),
            ("1d", DAY),
            ("1day", DAY),
            ("30days", 30 * DAY),
            ("2w 1d 12h", 15 * DAY + 12 * HOUR),
            ("3months", 3 * 2_630_016),
            ("1y 1d", 366 * DAY + 6 * HOUR),
            ("100years", 36_525 * DAY),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(parse("200ms"), Ok(Duration::from_millis(200)));
    }

    #[test]
    fn printed_duration_parses_to_the_same_length() {
        for seconds in [0, 45, 61, 2 * HOUR + 5 * MINUTE, 47 * HOUR, 9 * DAY, 36_525 * DAY] {
            let duration = Duration::from_secs(seconds);
            assert_eq!(parse(&elapsed(duration)), Ok(duration));
        }
        // Errors and logs print a duration with `Debug`.
        for nanos in [7, 1_500, 200_000_000, 1_500_000_000, 604_800_000_000_000] {
            let duration = Duration::from_nanos(nanos);
            assert_eq!(parse(&format!("{duration:?}")), Ok(duration));
        }
    }

    #[test]
    fn ambiguous_negative_or_huge_duration_is_refused() {
        for text in ["", "30", "-5m", "2h ago", "10:30:00", "1,500ms", "P1M", "100years 1s"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert!(parse_time("10:30:00").is_err());
    }

    /// It could be taken for a month or a minute.
    #[test]
    fn capital_m_is_refused() {
        assert!(parse("1M").is_err());
    }
}
