//! Detecting that a stream was deleted and recreated.
//!
//! The new stream has the same name and its offsets restart at 0. It shows as a different message
//! at a known offset, or as an end before that offset.
//!
//! After a reconnect, a reader therefore reads one message again, to verify that the stream is the same
//! one.

use tokio::time::Instant;

use super::{offset::StreamOffset, probe::Probe, reader::Reader, status::Shortfall};
use crate::error::Result;

/// How often a stream must be seen to end early. A replica may lag for a moment.
const CONFIRMATIONS: u32 = 2;

#[derive(Debug)]
pub(super) struct Recreation {
    /// The offset of a known message, until it has confirmed that the stream is unchanged.
    anchor: Option<u64>,
    pub(super) checked: Instant,
    early_end: EarlyEnd,
}

/// How often in a row the stream ended at the same offset.
#[derive(Debug, Default)]
struct EarlyEnd {
    at: Option<u64>,
    times: u32,
}

impl EarlyEnd {
    /// A stream that grows may be a replica catching up, so only a stable end counts.
    fn is_confirmed(&mut self, end: u64) -> bool {
        self.times = if self.at.replace(end) == Some(end) { self.times + 1 } else { 1 };
        self.times >= CONFIRMATIONS
    }
}

/// The result of probing the stream at the anchor.
enum Finding {
    Same,
    Different,
    EndsAt(u64),
    /// It is empty or does not respond.
    Unknown,
}

impl Recreation {
    pub(super) fn new(anchor: Option<u64>) -> Self {
        Self { anchor, checked: Instant::now(), early_end: EarlyEnd::default() }
    }

    pub(super) fn is_possible(&self) -> bool {
        self.anchor.is_some()
    }

    /// Whether a stream that has not delivered the anchor was recreated.
    pub(super) async fn check_silence(&mut self, reader: &Reader) -> bool {
        let Some(anchor) = self.anchor else { return false };
        let finding = find(reader, anchor).await;
        self.checked = Instant::now();
        match finding {
            // A filter skipped it, or retention removed it.
            Finding::Same => _ = self.take_anchor(reader),
            Finding::Different => return true,
            Finding::EndsAt(end) => {
                let shortfall = Shortfall { end, anchor };
                let is_new = reader.shortfall.lock().replace(shortfall).is_none();
                if is_new {
                    tracing::warn!(stream = %reader.cx.queue, "{shortfall}");
                }
                return self.early_end.is_confirmed(end);
            }
            Finding::Unknown => self.early_end = EarlyEnd::default(),
        }
        false
    }

    /// Whether this delivery shows that the stream was recreated.
    pub(super) async fn check_delivery(
        &mut self,
        reader: &Reader,
        offset: u64,
        id: Option<&str>,
    ) -> bool {
        if reader.progress.lock().contradicts(offset, id) {
            return true;
        }
        // A filter may have skipped a different message at the anchor.
        let Some(anchor) = self.take_anchor(reader).filter(|anchor| offset > *anchor) else {
            return false;
        };
        let is_comparable =
            reader.broker_filter().is_some() && reader.progress.lock().id_at(anchor).is_some();
        is_comparable && matches!(find(reader, anchor).await, Finding::Different)
    }

    /// Ends the checks, because the stream has reached the anchor.
    fn take_anchor(&mut self, reader: &Reader) -> Option<u64> {
        self.anchor.take().inspect(|_| *reader.shortfall.lock() = None)
    }
}

async fn find(reader: &Reader, anchor: u64) -> Finding {
    let find = async {
        let probe = Probe::new(&reader.cx).await?;
        if let Some(found) =
            probe.first_from(reader.argument(StreamOffset::Offset(anchor))?).await?
        {
            let differs = found.offset == anchor
                && reader.progress.lock().contradicts(anchor, found.id.as_deref());
            return Ok(if differs { Finding::Different } else { Finding::Same });
        }
        Ok(match probe.end().await? {
            Some(end) if end.next <= anchor => Finding::EndsAt(end.next),
            Some(_) | None => Finding::Unknown,
        })
    };
    let found: Option<Result<Finding>> = reader.cx.lifecycle.unless_closing(find).await;
    found.and_then(Result::ok).unwrap_or(Finding::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_end_is_confirmed_only_when_stable() {
        let mut early_end = EarlyEnd::default();
        for (end, is_recreated) in [(2, false), (3, false), (4, false), (4, true)] {
            assert_eq!(early_end.is_confirmed(end), is_recreated, "{end}");
        }
        assert!(!EarlyEnd::default().is_confirmed(0));
    }
}
