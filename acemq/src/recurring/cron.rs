//! Cron expressions in a time zone.

use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::{
    Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};

#[derive(Debug)]
pub(super) struct Cron {
    pattern: croner::Cron,
    zone: TimeZone,
}

impl Cron {
    pub(super) fn parse(expression: &str, time_zone: &str) -> Result<Self, String> {
        // With the default rule, "0 2,14 * * *" would be skipped or repeated when the clocks change.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let pattern = parser.year(Year::Disallowed).build().parse(expression).map_err(|error| {
            format!(
                "invalid cron expression {expression:?} ({error}); expected minute, hour, day of \
                 month, month and day of week, such as \"30 3 * * MON-FRI\""
            )
        })?;
        // Not the host's database, which a container may lack and which differs between hosts.
        let zone = TimeZoneDatabase::bundled().get(time_zone).ok();
        let zone = zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
            format!(
                "unknown time zone {time_zone:?}; use an IANA name such as \"Europe/Berlin\", or \
                 \"UTC\""
            )
        })?;
        let cron = Self { pattern, zone };
        match cron.after(0) {
            Some(_) => Ok(cron),
            None => Err(format!(
                "cron expression {expression:?} matches no date; check its day and month"
            )),
        }
    }

    /// The first match strictly after a time. Both are in seconds since the Unix epoch.
    pub(super) fn after(&self, seconds: u64) -> Option<u64> {
        let time = Timestamp::from_second(seconds.try_into().ok()?).ok()?;
        let next =
            self.pattern.find_next_occurrence(&time.to_zoned_datetime(self.zone.clone()), false);
        next.ok()?.timestamp().as_second().try_into().ok()
    }
}
