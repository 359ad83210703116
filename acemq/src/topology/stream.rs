//! Declaring streams.

use std::time::Duration;

use super::{Queue, Topology};
use crate::{
    connection::Client,
    envelope::{HeaderValue, Headers},
    error::Result,
    transport::QueueSpec,
};

const MAX_AGE: &str = "x-max-age";
const MAX_LENGTH_BYTES: &str = "x-max-length-bytes";
const SEGMENT_BYTES: &str = "x-stream-max-segment-size-bytes";

/// A stream to declare: an append-only log that any number of consumers can read from any offset.
/// See [`Client::stream_consumer`].
///
/// Streams require RabbitMQ 3.9; the memory transport does not support them. Bind and publish as
/// with a queue. The oldest segments are deleted past [`max_length_bytes`](Self::max_length_bytes)
/// or [`max_age`](Self::max_age). With neither, the stream grows until the disk is full, and
/// declaring it logs a warning.
///
/// ```
/// # async fn example(mq: &acemq::Client) -> acemq::Result<()> {
/// use std::time::Duration;
/// use acemq::topology::Stream;
///
/// let week = Duration::from_secs(7 * 24 * 60 * 60);
/// mq.declare_stream(&Stream::new("orders.log").max_age(week).max_length_bytes(20_000_000_000)).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a stream is declared by `Client::declare_stream`"]
pub struct Stream(QueueSpec);

impl Stream {
    /// Creates a stream with unlimited retention.
    pub fn new(name: impl Into<String>) -> Self {
        let stream = Self(QueueSpec {
            name: name.into(),
            durable: true,
            exclusive: false,
            auto_delete: false,
            arguments: Headers::new(),
        });
        stream.argument(super::QUEUE_TYPE, "stream")
    }

    /// Sets the age at which a segment may be deleted, rounded up to whole seconds (minimum 1).
    pub fn max_age(self, age: Duration) -> Self {
        self.argument(MAX_AGE, age_text(age))
    }

    /// Sets the size in bytes above which the oldest segment is deleted.
    pub fn max_length_bytes(self, bytes: u64) -> Self {
        self.argument(MAX_LENGTH_BYTES, whole(bytes))
    }

    /// Sets the segment size in bytes. By default no argument is sent, and the broker uses 500 MB.
    pub fn segment_bytes(self, bytes: u64) -> Self {
        self.argument(SEGMENT_BYTES, whole(bytes))
    }

    /// Sets a raw stream argument, such as `x-queue-leader-locator`.
    pub fn argument(mut self, name: impl Into<String>, value: impl Into<HeaderValue>) -> Self {
        self.0.arguments.insert(name.into(), value.into());
        self
    }
}

impl From<Stream> for Queue {
    fn from(stream: Stream) -> Self {
        Self { spec: stream.0, ..Self::new("") }
    }
}

impl From<Stream> for Topology {
    fn from(stream: Stream) -> Self {
        Self::new().stream(stream)
    }
}

impl Topology {
    /// Adds a stream.
    pub fn stream(self, stream: Stream) -> Self {
        self.queue(stream.into())
    }
}

impl Client {
    /// Declares one stream.
    ///
    /// # Errors
    /// See [`declare`](Self::declare). [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported) on
    /// the memory transport and RabbitMQ before 3.9.
    pub async fn declare_stream(&self, stream: &Stream) -> Result<()> {
        self.declare_queue(&stream.clone().into()).await.map(drop)
    }
}

/// Whether the queue is a stream.
pub(super) fn is_stream(spec: &QueueSpec) -> bool {
    spec.arguments.get(super::QUEUE_TYPE).and_then(HeaderValue::as_str) == Some("stream")
}

/// AMQP cannot read a stream's arguments, so this warning is possible only at the declaration.
pub(super) fn warn_about_retention(spec: &QueueSpec) {
    let limits = [MAX_AGE, MAX_LENGTH_BYTES];
    if is_stream(spec) && limits.iter().all(|limit| !spec.arguments.contains_key(*limit)) {
        tracing::warn!(
            stream = %spec.name,
            "this stream has no retention limit and grows until the broker's disk is full; set \
             `max_age`, `max_length_bytes` or a policy"
        );
    }
}

/// Formats an age for RabbitMQ, in the largest unit that keeps it a whole number.
fn age_text(age: Duration) -> String {
    let seconds = age.as_secs().saturating_add(u64::from(age.subsec_nanos() > 0)).max(1);
    [(86_400, 'D'), (3_600, 'h'), (60, 'm')]
        .into_iter()
        .find(|(unit, _)| seconds.is_multiple_of(*unit))
        .map_or_else(|| format!("{seconds}s"), |(unit, name)| format!("{}{name}", seconds / unit))
}

fn whole(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use testkit::logs;

    use super::*;

    fn arguments(stream: &Stream) -> Vec<(&str, String)> {
        stream.0.arguments.iter().map(|(name, value)| (&**name, format!("{value:?}"))).collect()
    }

    #[test]
    fn max_age_uses_largest_exact_unit() {
        for (millis, text) in [
            (0, "1s"),
            (1, "1s"),
            (45_000, "45s"),
            (45_001, "46s"),
            (30 * 60_000, "30m"),
            (90 * 60_000, "90m"),
            (12 * 3_600_000, "12h"),
            (7 * 86_400_000, "7D"),
        ] {
            assert_eq!(age_text(Duration::from_millis(millis)), text);
        }
        assert_eq!(age_text(Duration::MAX), format!("{}s", u64::MAX));
    }

    #[test]
    fn stream_sets_only_requested_arguments() {
        let stream = "Text(\"stream\")".to_owned();
        assert_eq!(arguments(&Stream::new("s")), [("x-queue-type", stream.clone())]);
        let all = Stream::new("s")
            .max_age(Duration::from_secs(60))
            .max_length_bytes(20_000)
            .segment_bytes(500);
        assert_eq!(
            arguments(&all),
            [
                ("x-max-age", "Text(\"1m\")".to_owned()),
                ("x-max-length-bytes", "I64(20000)".to_owned()),
                ("x-queue-type", stream),
                ("x-stream-max-segment-size-bytes", "I64(500)".to_owned()),
            ]
        );
    }

    #[test]
    fn stream_without_retention_logs_warning() {
        let (log, _guard) = logs::of_this_thread();
        for stream in [Stream::new("s-1").max_length_bytes(1), Stream::new("s-2")] {
            warn_about_retention(&stream.0);
        }
        assert!(log.lines_with(&["WARN", "s-1"]).is_empty());
        assert_eq!(log.lines_with(&["WARN", "s-2", "max_age"]).len(), 1);
    }
}
