//! Start positions in a stream.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::envelope::HeaderValue;

/// A start position in a stream. See
/// [`StreamConsumerBuilder::from`](super::StreamConsumerBuilder::from).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamOffset {
    /// The oldest available message.
    First,
    /// The newest chunk. RabbitMQ stores messages that arrive together as one chunk.
    Last,
    /// The next message published. This is the default.
    #[default]
    Next,
    /// An offset from 0 to `i64::MAX`. If retention removed it, the consumer
    /// [halts](super::StreamStop::Gap), unless it skips failures. If it does not exist yet, the consumer
    /// waits for it.
    Offset(u64),
    /// A time on the broker's clock, rounded down to seconds. Reading starts at a chunk boundary,
    /// so a few older messages may arrive first. A future time acts like [`Next`](Self::Next),
    /// except that messages published during a disconnect before the first delivery are missed.
    Time(SystemTime),
}

impl StreamOffset {
    /// The `x-stream-offset` value, or why the position is invalid.
    pub(super) fn argument(self) -> Result<HeaderValue, &'static str> {
        Ok(match self {
            Self::First => "first".into(),
            Self::Last => "last".into(),
            Self::Next => "next".into(),
            Self::Offset(offset) => i64::try_from(offset)
                .map_err(|_| "the offset is too large: it must fit a signed 64-bit integer")?
                .into(),
            Self::Time(time) => {
                let since = time.duration_since(UNIX_EPOCH);
                let since = since.map_err(|_| "the time is before 1970")?;
                HeaderValue::Timestamp(since.as_secs())
            }
        })
    }

    /// The numeric offset, if the position has one.
    pub(super) fn number(self) -> Option<u64> {
        match self {
            Self::Offset(offset) => Some(offset),
            Self::First | Self::Last | Self::Next | Self::Time(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn stream_offset_encodes_to_broker_argument() {
        let late = UNIX_EPOCH + Duration::from_millis(1_767_323_045_999);
        for (from, argument) in [
            (StreamOffset::First, HeaderValue::Text("first".to_owned())),
            (StreamOffset::Last, HeaderValue::Text("last".to_owned())),
            (StreamOffset::default(), HeaderValue::Text("next".to_owned())),
            (StreamOffset::Offset(0), HeaderValue::I64(0)),
            (StreamOffset::Offset(i64::MAX as u64), HeaderValue::I64(i64::MAX)),
            // Rounded down, so that no message is skipped.
            (StreamOffset::Time(late), HeaderValue::Timestamp(1_767_323_045)),
        ] {
            assert_eq!(from.argument(), Ok(argument));
        }
    }

    #[test]
    fn unrepresentable_stream_offset_is_rejected() {
        assert!(StreamOffset::Offset(i64::MAX as u64 + 1).argument().is_err());
        let before = UNIX_EPOCH - Duration::from_secs(1);
        assert!(StreamOffset::Time(before).argument().is_err());
    }
}
