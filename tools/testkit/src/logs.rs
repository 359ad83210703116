//! Captures log output.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, Once, OnceLock, PoisonError},
};

use tracing::{
    Dispatch, Subscriber,
    subscriber::{DefaultGuard, NoSubscriber},
};
use tracing_subscriber::fmt::format::FmtSpan;

static LINES: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Capture;

impl io::Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        locked(&LINES).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Captures this thread's events and closed spans at `DEBUG` and above, until the guard is dropped.
/// A single-threaded test runs all its tasks on this thread.
pub fn of_this_thread() -> (ThreadLog, DefaultGuard) {
    let log = ThreadLog::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(tracing::Level::DEBUG)
        .with_span_events(FmtSpan::CLOSE)
        .with_writer(move || writer.clone())
        .finish();
    (log, to_this_thread(subscriber))
}

/// Sets this thread's subscriber until the guard is dropped.
///
/// `set_default` alone is not enough. With only one subscriber, `tracing` caches a callsite as
/// disabled if another thread reaches it first. A second, no-op subscriber prevents that.
pub fn to_this_thread(subscriber: impl Subscriber + Send + Sync + 'static) -> DefaultGuard {
    static SECOND: OnceLock<Dispatch> = OnceLock::new();
    SECOND.get_or_init(|| Dispatch::new(NoSubscriber::new()));
    tracing::subscriber::set_default(subscriber)
}

/// The log of one thread.
#[derive(Clone, Debug, Default)]
pub struct ThreadLog(Arc<Mutex<Vec<u8>>>);

impl ThreadLog {
    /// The captured lines that contain all of `parts`.
    pub fn lines_with(&self, parts: &[&str]) -> Vec<String> {
        lines_with(&locked(&self.0), parts)
    }
}

impl io::Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        locked(&self.0).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts capturing the events of all threads, at every level.
pub fn capture() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        tracing_subscriber::fmt()
            .with_ansi(false)
            .with_max_level(tracing::Level::TRACE)
            .with_writer(|| Capture)
            .init();
    });
}

/// The lines from [`capture`] that contain all of `parts`.
pub fn of_the_process(parts: &[&str]) -> Vec<String> {
    lines_with(&locked(&LINES), parts)
}

fn lines_with(log: &[u8], parts: &[&str]) -> Vec<String> {
    String::from_utf8_lossy(log)
        .lines()
        .filter(|line| parts.iter().all(|part| line.contains(part)))
        .map(str::to_owned)
        .collect()
}

/// Ignores poisoning by a test that panicked while logging.
fn locked(lines: &Mutex<Vec<u8>>) -> MutexGuard<'_, Vec<u8>> {
    lines.lock().unwrap_or_else(PoisonError::into_inner)
}
