//! Converts timestamps and durations to SQL values.

use std::time::{Duration, SystemTime};

use time::OffsetDateTime;

/// Caps durations, so that the resulting times stay in the databases' range.
pub(crate) const MAX_DURATION: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Formats a time as fixed-width UTC text, which sorts correctly: `2026-09-26 00:00:00.000000`.
pub(crate) fn text(time: SystemTime) -> String {
    let time = OffsetDateTime::from(time);
    format!(
        "{:04}-{:02}-{:02} {:02}:{:02}:{:02}.{:06}",
        time.year(),
        u8::from(time.month()),
        time.day(),
        time.hour(),
        time.minute(),
        time.second(),
        time.microsecond()
    )
}

/// A time from text in UTC, with or without a fraction, a `T` or a zone suffix, or from milliseconds
/// since the epoch, which is how JDBC stores it in SQLite.
#[cfg(any(feature = "_mysql", feature = "sqlite"))]
pub(crate) fn parse(text: &str) -> Option<SystemTime> {
    use time::{PrimitiveDateTime, macros::format_description};

    let format = format_description!(
        "[year]-[month]-[day] [hour]:[minute]:[second][optional [.[subsecond]]]"
    );
    if let Ok(millis) = text.parse::<u64>() {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000);
        return time.ok().map(SystemTime::from);
    }
    let text = text
        .trim_end_matches(" +0000 UTC")
        .trim_end_matches('Z')
        .trim_end_matches("+00:00")
        .replacen('T', " ", 1);
    Some(PrimitiveDateTime::parse(&text, format).ok()?.assume_utc().into())
}

/// Converts signed microseconds since the epoch.
#[cfg(any(test, feature = "_postgres"))]
pub(crate) fn from_micros(micros: i64) -> Option<SystemTime> {
    let distance = Duration::from_micros(micros.unsigned_abs());
    if micros < 0 {
        SystemTime::UNIX_EPOCH.checked_sub(distance)
    } else {
        SystemTime::UNIX_EPOCH.checked_add(distance)
    }
}

/// Moves a time into the databases' range, and so far that truncation cannot make it earlier.
pub(crate) fn not_before(time: SystemTime) -> SystemTime {
    time.clamp(SystemTime::UNIX_EPOCH, SystemTime::now() + MAX_DURATION) + Duration::from_nanos(999)
}

/// A span in microseconds, rounded up so that a lease or delay is never shortened.
pub(crate) fn micros(span: Duration) -> i64 {
    i64::try_from(span.min(MAX_DURATION).as_nanos().div_ceil(1_000)).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(any(feature = "_mysql", feature = "sqlite"))]
    #[test]
    fn time_text_round_trips_and_parses_foreign_forms() {
        for micros in [0, 1, 1_790_380_800_000_000, 1_790_380_800_123_456] {
            let time = from_micros(micros).unwrap();
            assert_eq!(text(time).len(), 26);
            assert_eq!(parse(&text(time)), Some(time));
        }
        let midnight = from_micros(1_790_380_800_000_000);
        for foreign in [
            "2026-09-26 00:00:00.000000",
            "2026-09-26 00:00:00",
            "2026-09-26T00:00:00Z",
            "2026-09-26 00:00:00.000+00:00",
            "2026-09-26 00:00:00.000000000 +0000 UTC",
            "1790380800000",
        ] {
            assert_eq!(parse(foreign), midnight, "{foreign}");
        }
        assert_eq!(parse("yesterday"), None);
    }

    #[test]
    fn duration_max_is_capped_for_database() {
        assert_eq!(micros(Duration::from_millis(1)), 1_000);
        assert_eq!(micros(Duration::MAX), 3_153_600_000_000_000);
    }

    #[test]
    fn microsecond_fraction_rounds_up() {
        for (nanos, expected) in [(0, 0), (1, 1), (1_000, 1), (1_001, 2)] {
            assert_eq!(micros(Duration::from_nanos(nanos)), expected);
        }
    }
}
