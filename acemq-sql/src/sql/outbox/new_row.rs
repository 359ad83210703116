//! A record as an insert takes it, and the rule that gives it its time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use acemq::{OutboxRecord, outbox::store::Due};

use super::stamps::stamped_by;
use crate::sql::{
    body,
    statement::Parameters,
    time::{MAX_DURATION, micros, not_before},
};

pub(crate) struct NewRow<'r> {
    record: &'r OutboxRecord,
    pub(super) body: String,
    body_encoding: &'static str,
    pub(super) headers: String,
    pub(super) when: When<'r>,
    /// The size on the wire, without the values of `when`.
    pub(super) bytes: u64,
}

impl<'r> NewRow<'r> {
    pub(super) fn new<P: Parameters>(record: &'r OutboxRecord) -> Self {
        let (body, body_encoding) = body::write(record.body());
        let headers = record.headers_json();
        let bytes = [
            record.id(),
            record.exchange(),
            record.routing_key(),
            &body,
            body_encoding,
            record.content_type(),
            &headers,
        ]
        .map(P::sent_bytes)
        .iter()
        .sum();
        Self { record, body, body_encoding, headers, when: When::of(record), bytes }
    }

    /// Applies the time that was reserved for this row's position among several.
    ///
    /// A row without a key takes it too, so that the rows keep their order.
    pub(crate) fn stamp(&mut self, stamp: SystemTime) {
        self.when = match self.when {
            When::Now | When::Stamped { due: None, .. } => When::At(stamp),
            When::Stamped { due: Some(due), .. } => {
                When::Due(DueTime { not_before: due.not_before.max(stamp), ..due })
            }
            own @ (When::At(_) | When::Due(_)) => own,
        };
    }

    /// The parameters, in the order of the insert's columns.
    pub(super) fn into_values<P: Parameters>(self) -> Vec<String> {
        let mut values = vec![
            self.record.id().to_owned(),
            self.record.exchange().to_owned(),
            self.record.routing_key().to_owned(),
            self.body,
            self.body_encoding.to_owned(),
            self.record.content_type().to_owned(),
            self.headers,
        ];
        values.extend(self.when.values::<P>());
        values
    }
}

/// A row's `created_at`. A delayed row also has it as its `locked_until`.
#[derive(Clone, Copy)]
pub(super) enum When<'r> {
    /// The database's time.
    Now,
    At(SystemTime),
    Due(DueTime),
    /// The next stamp of `key`, or `due` if that is later. The insert of a single row raises the stamp
    /// itself, which saves a round trip. Several rows get it from [`NewRow::stamp`].
    Stamped {
        key: &'r str,
        due: Option<DueTime>,
    },
}

impl<'r> When<'r> {
    fn of(record: &'r OutboxRecord) -> Self {
        match (stamped_by(record), record.due().map(DueTime::of)) {
            (Some(key), due) => Self::Stamped { key, due: due.map(DueTime::without_zero_delay) },
            (None, Some(due)) => Self::Due(due),
            (None, None) => record.explicit_time().map_or(Self::Now, Self::At),
        }
    }

    pub(super) fn is_delayed(self) -> bool {
        matches!(self, Self::Due(_) | Self::Stamped { due: Some(_), .. })
    }

    pub(super) fn values<P: Parameters>(self) -> Vec<String> {
        let for_both_columns = |values: Vec<String>| [values.clone(), values].concat();
        match self {
            Self::Now => vec![String::new()],
            Self::At(time) => vec![P::time(time)],
            Self::Due(due) => for_both_columns(due.values::<P>().into()),
            Self::Stamped { key, due: None } => vec![key.to_owned()],
            Self::Stamped { key, due: Some(due) } => {
                let [time, delay] = due.values::<P>();
                for_both_columns(vec![key.to_owned(), time, delay])
            }
        }
    }
}

/// A delayed row is due when both of these have passed.
#[derive(Clone, Copy)]
pub(super) struct DueTime {
    not_before: SystemTime,
    /// From the database's time. Without it, that time does not count.
    delay: Option<Duration>,
}

impl DueTime {
    fn of(due: Due) -> Self {
        let (time, delay) = match due {
            Due::At(time) => (time, Duration::ZERO),
            Due::After(delay) => (UNIX_EPOCH, delay),
        };
        Self { not_before: not_before(time), delay: Some(delay) }
    }

    /// The insert's own time must not move a row that is already due behind later rows of its key.
    fn without_zero_delay(self) -> Self {
        Self { delay: self.delay.filter(|delay| !delay.is_zero()), ..self }
    }

    /// The time, and the delay in microseconds.
    fn values<P: Parameters>(self) -> [String; 2] {
        // The databases disagree on the greater of a time and NULL, so no delay is one that ended long ago.
        let delay = self.delay.map_or_else(|| -micros(MAX_DURATION), micros);
        [P::time(self.not_before), delay.to_string()]
    }
}
