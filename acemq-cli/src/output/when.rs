//! Times as they are printed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// A point in time in UTC, as `2026-01-31T12:00:00.5Z`. One outside the years 0 to 9999, which a
/// header may claim, is its seconds since 1970.
pub(crate) fn timestamp(at: SystemTime) -> String {
    let nanos = match at.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok();
    at.and_then(|at| at.format(&Rfc3339).ok())
        .unwrap_or_else(|| (nanos / 1_000_000_000).to_string())
}

/// Like [`timestamp`], without the fraction of a second.
pub(crate) fn timestamp_in_seconds(at: SystemTime) -> String {
    let fraction = at.duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos();
    timestamp(at - Duration::from_nanos(fraction.into()))
}

/// A duration for people: `45s`, `2h 5m`, and from two days on `9 days`.
pub(crate) fn elapsed(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let minutes = seconds / 60;
    let hours = seconds / 3_600;
    let days = seconds / 86_400;
    let (whole, unit, rest, rest_unit) = match (hours, minutes) {
        (48.., _) => return format!("{days} days"),
        (1.., _) => (hours, 'h', minutes % 60, 'm'),
        (0, 1..) => (minutes, 'm', seconds % 60, 's'),
        (0, 0) => return format!("{seconds}s"),
    };
    if rest == 0 { format!("{whole}{unit}") } else { format!("{whole}{unit} {rest}{rest_unit}") }
}

/// A past or future time with its distance from now.
pub(crate) fn when(at: SystemTime) -> String {
    match at.elapsed() {
        Ok(age) => format!("{} ({} ago)", timestamp_in_seconds(at), elapsed(age)),
        Err(ahead) => format!("{} (in {})", timestamp_in_seconds(at), elapsed(ahead.duration())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elapsed_keeps_only_significant_units() {
        let seconds = [0, 61, 3_605, 47 * 3_600 + 300, 9 * 86_400 + 23 * 60];
        let shown = seconds.map(|seconds| elapsed(Duration::from_secs(seconds)));
        assert_eq!(shown, ["0s", "1m 1s", "1h", "47h 5m", "9 days"]);
    }
}
