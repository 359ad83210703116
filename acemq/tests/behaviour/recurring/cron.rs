//! Cron expressions, time zones and daylight saving changes.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use acemq::{
    ErrorKind, OutboxRecord, Recurring, Result, outbox::MemoryOutboxStore,
    recurring::RecurringStore,
};
use tokio::time::{Instant, sleep};

use super::{HOUR, Tick};

/// Midnight UTC before Berlin's clocks went forward on 31 March 2024, at 01:00 UTC.
const SPRING: u64 = 1_711_843_200;
/// Midnight UTC before they went back on 27 October 2024, at 01:00 UTC.
const AUTUMN: u64 = 1_729_987_200;

/// A store whose clock starts at a given time. It lists the ids that are added.
#[derive(Clone)]
struct StoreAt {
    time: SystemTime,
    started: Instant,
    ids: Arc<Mutex<Vec<String>>>,
}

impl RecurringStore for StoreAt {
    async fn current_time(&self) -> Result<SystemTime> {
        Ok(self.time + self.started.elapsed())
    }

    async fn ids_between(&self, _: &str, _: &str) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn replace(&self, _: &[String], record: Option<&OutboxRecord>) -> Result<()> {
        self.ids.lock().unwrap().extend(record.map(|record| record.id().to_owned()));
        Ok(())
    }

    async fn occurrence(&self, _: &str) -> Result<Option<OutboxRecord>> {
        Ok(None)
    }
}

/// The UTC day and time of the occurrences that are stored in the three hours from `start`.
async fn occurrences(expression: &str, start: u64) -> Vec<String> {
    let mq = acemq::connect_lazy("memory://cron").unwrap();
    let time = UNIX_EPOCH + Duration::from_secs(start);
    let store = StoreAt { time, started: Instant::now(), ids: Arc::default() };
    let cron = Recurring::cron("ticks", expression, "Europe/Berlin");
    let recurring = cron.start(&mq, store.clone(), |at| Tick { at, release: 1 }).await.unwrap();
    sleep(3 * HOUR - Duration::from_secs(1)).await;
    recurring.close().await.unwrap();
    let mut ids = store.ids.lock().unwrap().clone();
    ids.dedup();
    ids.iter().map(|id| id["ticks@2024-".len()..id.len() - ":00Z".len()].to_owned()).collect()
}

// promise: RC-4
#[tokio::test(start_paused = true)]
async fn skipped_time_is_due_when_clocks_go_forward() {
    assert_eq!(occurrences("30 2 * * *", SPRING).await, ["03-31T01:00", "04-01T00:30"]);
    assert_eq!(occurrences("30 2,14 * * *", SPRING).await, ["03-31T01:00", "03-31T12:30"]);
}

// promise: RC-4
#[tokio::test(start_paused = true)]
async fn repeated_time_is_due_once_when_clocks_go_back() {
    assert_eq!(occurrences("30 2 * * *", AUTUMN).await, ["10-27T00:30", "10-28T01:30"]);
    assert_eq!(occurrences("30 2,14 * * *", AUTUMN).await, ["10-27T00:30", "10-27T13:30"]);
}

// promise: RC-4
#[tokio::test(start_paused = true)]
async fn wildcard_hour_keeps_its_pace_when_clocks_change() {
    for (start, day) in [(SPRING, "03-31"), (AUTUMN, "10-27")] {
        let hourly = [0, 1, 2, 3].map(|hour| format!("{day}T0{hour}:30"));
        assert_eq!(occurrences("30 * * * *", start).await, hourly);
    }
}

#[tokio::test(start_paused = true)]
async fn names_nicknames_and_seconds_are_accepted() {
    assert_eq!(occurrences("0 9 * * MON-FRI", SPRING).await, ["04-01T07:00"]);
    assert_eq!(occurrences("0 0 9 L * *", AUTUMN).await, ["10-31T08:00"]);
    assert_eq!(occurrences("@daily", AUTUMN).await, ["10-27T23:00"]);
}

#[tokio::test]
async fn invalid_expression_or_zone_fails_at_start() {
    let (mq, outbox) = (acemq::connect_lazy("memory://cron").unwrap(), MemoryOutboxStore::new());
    let cases = [
        ("", "UTC", "invalid cron expression"),
        ("0 3 * *", "UTC", "invalid cron expression"),
        ("0 24 * * *", "UTC", "invalid cron expression"),
        ("*/0 * * * *", "UTC", "invalid cron expression"),
        ("0 0 3 * * * 2020", "UTC", "invalid cron expression"),
        ("0 3 30 2 *", "UTC", "matches no date"),
        ("0 3 * * *", "Europe/Berlim", "unknown time zone"),
        ("0 3 * * *", "Etc/Unknown", "unknown time zone"),
        ("0 3 * * *", "", "unknown time zone"),
    ];
    for (expression, zone, cause) in cases {
        let cron = Recurring::cron("ticks", expression, zone);
        let started = cron.start(&mq, outbox.clone(), |at| Tick { at, release: 1 }).await;
        let error = started.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(outbox.records(), []);
}
