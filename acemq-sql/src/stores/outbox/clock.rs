//! Notices when the database's clock steps back, which reorders records.
//!
//! An insert cannot prevent that. To continue from the latest record, it would have to read past
//! every timer, with privileges that writers lack and, on MySQL, with gap locks.
//!
//! An ordered relay warns of the step. One of less than half a second goes unnoticed, and so can
//! one that happens while no relay runs.

use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;

use crate::{
    connection::session::Session,
    database::SqlDatabase,
    sql::{
        outbox::{OutboxSql, rows::ClockColumns},
        statement::Statement,
        table::Table,
    },
};

/// The log target of warnings about order, which the CLI shows by default.
pub(super) const ORDER_LOG: &str = "acemq::outbox::relay::order";

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// A record that commits while the query starts can be slightly ahead of the query's time.
const TOLERANCE: Duration = Duration::from_millis(500);
/// Two clocks may drift apart by the elapsed time divided by this.
const DRIFT_DIVISOR: u32 = 1_000;
/// How many future rows a relay reads before it leads, however many timers wait.
pub(super) const FUTURE_ROWS: i64 = 100;

/// An ordered relay's watch on the database's clock.
#[derive(Debug, Default)]
pub(crate) struct ClockWatch(Mutex<Option<Reading>>);

#[derive(Clone, Copy, Debug)]
struct Reading {
    database_time: SystemTime,
    received: Instant,
    next_check: Instant,
}

impl ClockWatch {
    /// Warns if the clock is behind its last reading, even if it has caught up with the records
    /// since. A step from before the first reading shows only as a record among the `future_rows`.
    pub(super) async fn check<DB: SqlDatabase>(
        &self,
        session: &mut Session<DB>,
        sql: &OutboxSql,
        table: &Table,
        future_rows: i64,
    ) -> sqlx::Result<()> {
        let sent = Instant::now();
        let last = *self.0.lock();
        let is_due = last.is_none_or(|last| last.next_check <= sent);
        let Some(statement) = sql.clock.as_ref().filter(|_| is_due) else { return Ok(()) };
        let rows = session.fetch(Statement::new(statement).inlined().integer(future_rows)).await?;
        let received = Instant::now();
        let time = |column| rows.first()?.time(column);
        let Some(now) = time(ClockColumns::now) else { return Ok(()) };

        let step = last.and_then(|last| {
            let elapsed = sent.saturating_duration_since(last.received);
            let step = (last.database_time + elapsed).duration_since(now).ok()?;
            (step > TOLERANCE + elapsed / DRIFT_DIVISOR).then_some(step)
        });
        let lead =
            time(ClockColumns::latest_record).and_then(|record| record.duration_since(now).ok());
        let finding = match (step, lead.filter(|lead| *lead > TOLERANCE)) {
            (Some(step), _) => Some(format!("the database's clock has stepped back by {step:.1?}")),
            (None, Some(lead)) => Some(format!(
                "a record is {lead:.1?} ahead of the database's clock, which has stepped back or \
                 is behind a writer's"
            )),
            (None, None) => None,
        };
        let interval = if finding.is_some() { WARNING_INTERVAL } else { CHECK_INTERVAL };
        let next_check = received + interval;
        *self.0.lock() = Some(Reading { database_time: now, received, next_check });
        if let Some(finding) = finding {
            tracing::warn!(
                target: ORDER_LOG,
                %table,
                "{finding}, so records may be published out of order; let NTP slew the clocks of \
                 the database's hosts instead of stepping them"
            );
        }
        Ok(())
    }
}
