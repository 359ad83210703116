//! How far the servers' clocks are from this machine's.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acemq::management::Management;
use sqlx::Row as _;

use super::finding::{Finding, Status};
use crate::{database::Database, output::elapsed};

/// Well above the two seconds by which a broker's time may be stale.
const TOLERATED: Duration = Duration::from_secs(5);

pub(super) async fn of_broker(management: &Management) -> Finding {
    compare("broker", async { management.time().await.ok()? }).await
}

/// `None` for SQLite, whose clock is this machine's.
pub(super) async fn of_database(database: &Database) -> Option<Finding> {
    let time = |seconds: sqlx::Result<i64>| {
        UNIX_EPOCH.checked_add(Duration::from_secs(seconds.ok()?.try_into().ok()?))
    };
    Some(match database {
        Database::MySql(pool) => {
            let now = sqlx::query_scalar("SELECT CAST(unix_timestamp() AS SIGNED)");
            compare("database", async { time(now.fetch_one(pool).await) }).await
        }
        Database::Postgres(pool) => {
            // Unprepared, for a pooler.
            let now = sqlx::raw_sql("SELECT extract(epoch FROM clock_timestamp())::bigint");
            compare("database", async { time(now.fetch_one(pool).await.ok()?.try_get(0)) }).await
        }
        Database::Sqlite(_) => return None,
    })
}

/// Allows for the round trip, so that a slow response does not count as skew.
async fn compare(server: &str, time: impl Future<Output = Option<SystemTime>>) -> Finding {
    let asked = SystemTime::now();
    let Some(theirs) = time.await else {
        return Status::Unknown.of("clock", format!("the {server} did not report its time"));
    };
    let (difference, direction) = match asked.duration_since(theirs) {
        Ok(behind) => (behind, "behind"),
        Err(_) => (theirs.duration_since(SystemTime::now()).unwrap_or_default(), "ahead of"),
    };
    if difference <= TOLERATED {
        let text = format!("{server} clock is within {} of local time", elapsed(TOLERATED));
        return Status::Ok.of("clock", text);
    }
    Status::Warning
        .of("clock", format!("{server} clock is {} {direction} local time", elapsed(difference)))
        .advise("synchronize both with NTP: message ages and scheduling depend on the clocks")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clock_skew_is_reported_with_direction() {
        let now = SystemTime::now();
        let off = Duration::from_secs(3_690);
        for (time, status, said) in [
            (Some(now), Status::Ok, "within 5s"),
            (Some(now + off), Status::Warning, "1h 1m ahead of"),
            (Some(now - off), Status::Warning, "1h 1m behind"),
            (None, Status::Unknown, "did not report"),
        ] {
            let finding = compare("broker", async { time }).await;
            assert!(
                finding.status == status && format!("{finding:?}").contains(said),
                "{finding:?}"
            );
        }
    }
}
