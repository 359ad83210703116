//! A worker's event log. It has a line for each completed action, and for each intent whose outcome
//! a crash could hide.
//!
//! Each line is one append, finished before the worker continues. It survives a killed process,
//! though not a power loss. A line without its newline is incomplete and ignored.

use std::{
    fmt,
    fs::{self, File},
    io::{Read as _, Seek as _, SeekFrom, Write as _},
    path::Path,
    process,
    str::FromStr,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};

use crate::entities::order_of;
use rustix::time::{ClockId, clock_gettime};

/// An upper bound on the length of a line, in bytes.
const MAX_LINE_BYTES: u64 = 4_096;

/// Unix microseconds. All workers run on one machine, so their timestamps are comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(pub(crate) u64);

impl Moment {
    pub(crate) fn now() -> Self {
        // On Linux, rustix bypasses libc, so libfaketime does not affect this.
        let since = Duration::try_from(clock_gettime(ClockId::Realtime)).unwrap_or_default();
        Self(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    pub(crate) fn later(self, by: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(by.as_micros()).unwrap_or(u64::MAX)))
    }

    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

/// An action on the orders that a line names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A transaction that should commit is starting.
    Began,
    /// A transaction that should roll back is starting.
    Doomed,
    /// The transaction has committed. Where this is missing after `Began`, the table decides.
    Committed,
    /// A delayed record is about to be added. It is not due before this line's start time.
    Scheduled,
    /// A transaction that should commit has cancelled this delayed record.
    Cancelled,
    /// The outbox refused to cancel this delayed record.
    NotCancelled,
    /// The store granted a lease.
    Claimed,
    /// The lease was renewed.
    Renewed,
    /// The lease is about to be released.
    Releasing,
    /// The relay is about to send this to a queue that rejects it.
    Redirected,
    /// A failed attempt is about to be recorded.
    Failing,
    /// Marked as published, or confirmed as handled.
    Done,
    /// Marking or confirming returned an error, so the outcome is unknown.
    Unsure,
    /// These reached the handler in one call.
    Batched,
    /// The handler has started.
    Handling,
    /// The handler has applied its effect and is about to return.
    Handled,
    /// The handler failed. Its effect may have been applied.
    HandlerFailed,
    /// The handler is about to fail, because the driver has switched its dependency off.
    Unavailable,
    /// The worker is about to abort at a crash point.
    Dying,
    /// The proxy forwarded these twice.
    Doubled,
    /// The proxy forwarded these out of order.
    Delayed,
    /// The broker had delivered this message before. It is named `queue/id/attempt`.
    Redelivered,
}

impl Event {
    const NAMES: [(Self, &'static str); 22] = [
        (Self::Began, "began"),
        (Self::Doomed, "doomed"),
        (Self::Committed, "committed"),
        (Self::Scheduled, "scheduled"),
        (Self::Cancelled, "cancelled"),
        (Self::NotCancelled, "not-cancelled"),
        (Self::Claimed, "claimed"),
        (Self::Renewed, "renewed"),
        (Self::Releasing, "giving-back"),
        (Self::Redirected, "redirected"),
        (Self::Failing, "failing"),
        (Self::Done, "done"),
        (Self::Unsure, "unsure"),
        (Self::Batched, "batched"),
        (Self::Handling, "handling"),
        (Self::Handled, "handled"),
        (Self::HandlerFailed, "handler-failed"),
        (Self::Unavailable, "unavailable"),
        (Self::Dying, "dying"),
        (Self::Doubled, "doubled"),
        (Self::Delayed, "delayed"),
        (Self::Redelivered, "redelivered"),
    ];
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::NAMES.iter().find(|(event, _)| event == self).map(|(_, name)| *name);
        f.write_str(name.unwrap_or_default())
    }
}

impl FromStr for Event {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let event = Self::NAMES.iter().find(|(_, name)| *name == text).map(|(event, _)| *event);
        event.with_context(|| format!("unknown event {text:?} in a ledger"))
    }
}

/// An event with its start and end times and its order ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) from: Moment,
    pub(crate) to: Moment,
    pub(crate) event: Event,
    pub(crate) ids: Vec<String>,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.from.0, self.to.0, self.event)?;
        self.ids.iter().try_for_each(|id| write!(f, " {id}"))
    }
}

impl FromStr for Line {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut words = text.split(' ');
        let (Some(from), Some(to), Some(event)) = (words.next(), words.next(), words.next()) else {
            bail!("a line of a ledger has too few words: {text:?}");
        };
        Ok(Self {
            from: Moment(from.parse()?),
            to: Moment(to.parse()?),
            event: event.parse()?,
            ids: words.map(str::to_owned).collect(),
        })
    }
}

/// The writing side of a ledger.
#[derive(Debug)]
pub(crate) struct Ledger(File);

impl Ledger {
    pub(crate) fn create(path: &Path) -> Result<Self> {
        let file = File::options().append(true).create_new(true).open(path);
        Ok(Self(file.with_context(|| format!("create the ledger {}", path.display()))?))
    }

    /// Records an instantaneous event.
    pub(crate) fn record<S: AsRef<str>>(&self, event: Event, ids: impl IntoIterator<Item = S>) {
        self.record_since(Moment::now(), event, ids);
    }

    /// Records an event that lasted from `from` until now. Exits if the write fails, because later
    /// actions could not be checked.
    pub(crate) fn record_since<S: AsRef<str>>(
        &self,
        from: Moment,
        event: Event,
        ids: impl IntoIterator<Item = S>,
    ) {
        let ids = ids.into_iter().map(|id| order_of(id.as_ref()).to_owned()).collect();
        let line = format!("{}\n", Line { from, to: Moment::now(), event, ids });
        if let Err(error) = (&self.0).write_all(line.as_bytes()) {
            eprintln!("write to the ledger: {error}");
            process::exit(1);
        }
    }
}

/// Reads a ledger, ignoring an incomplete last line.
pub(crate) fn read(path: &Path) -> Result<Vec<Line>> {
    // A process that was killed at startup has no ledger.
    if !path.exists() {
        return Ok(Vec::new());
    }
    let reading = || format!("read the ledger {}", path.display());
    let text = fs::read_to_string(path).with_context(reading)?;
    let whole = text.rfind('\n').map_or("", |end| &text[..end]);
    whole.lines().map(|line| line.parse().with_context(reading)).collect()
}

/// Reads a ledger's last complete line from the end of the file.
pub(crate) fn last(path: &Path) -> Option<Line> {
    let mut file = File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(MAX_LINE_BYTES))).ok()?;
    let mut end = String::new();
    file.read_to_string(&mut end).ok()?;
    let whole = &end[..end.rfind('\n')?];
    whole.lines().next_back()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_ledger_line_is_ignored() {
        let folder = std::env::temp_dir().join(testkit::unique("ledger"));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("book");
        let ledger = Ledger::create(&path).unwrap();
        ledger.record(Event::Began, ["a", "b"]);
        ledger.record_since(Moment(7), Event::HandlerFailed, ["c"]);
        (&ledger.0).write_all(b"12 13 commi").unwrap();

        let (lines, last) = (read(&path).unwrap(), last(&path).unwrap());
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(lines.len(), 2);
        assert_eq!((lines[0].event, lines[0].ids.len()), (Event::Began, 2));
        assert_eq!(
            (lines[1].from, lines[1].event, &*lines[1].ids[0]),
            (Moment(7), Event::HandlerFailed, "c")
        );
        assert_eq!(last, lines[1]);
    }
}
