//! Subscribing at the right offset, and checking that deliveries continue from it.

use std::sync::{Arc, atomic::Ordering};

use super::{
    filter::Filter,
    offset::StreamOffset,
    probe::{End, Probe},
    reader::Reader,
    recreation::Recreation,
    status::StreamGap,
};
use crate::{
    connection::ResubscribeBackoff,
    envelope::Headers,
    error::{Error, ErrorKind, Result},
    handler::ConsumerState,
    transport::{ConsumeChannel, STREAM_OFFSET, Settler, Subscription},
};

pub(super) struct Subscribed {
    pub(super) channel: Box<dyn ConsumeChannel>,
    pub(super) settler: Arc<dyn Settler>,
    pub(super) recreation: Recreation,
    /// The next offset that the reader needs, if known.
    expected: Option<u64>,
    has_delivered: bool,
    /// The gap at which the reader has to halt.
    pub(super) gap: Option<StreamGap>,
}

pub(super) enum Arrival {
    Wanted,
    /// The broker delivers whole chunks, which may begin before the requested offset.
    BeforeStart,
    /// It follows a gap that the reader must not pass.
    AfterGap,
    /// It follows a gap, and the broker has not said whether retention caused that.
    Unchecked(Error),
    Recreated,
}

impl Subscribed {
    /// Subscribes at the checkpoint, or else at the configured position.
    pub(super) async fn first(reader: &Reader) -> Result<Self> {
        let checkpoint = match &reader.checkpoints {
            Some(checkpoints) => checkpoints.load().await?,
            None => None,
        };
        if let Some(next) = checkpoint {
            reader.start_at(next, None);
        } else if matches!(reader.from, StreamOffset::Next | StreamOffset::Last) {
            // The broker positions this subscription, so it has no history whatever the probe finds.
            // It comes first, so it has everything from the probe's offset on.
            let subscribed = Self::open(reader, reader.from, None, None).await?;
            if fix_start(reader).await? {
                return Ok(subscribed);
            }
        }
        Self::resume(reader).await
    }

    /// Resubscribes until that succeeds.
    pub(super) async fn recover(reader: &Reader) -> Self {
        let cx = &reader.cx;
        let _recovering = cx.client.recovering();
        let mut backoff = ResubscribeBackoff::new(&cx.client);
        let mut attempt = 1_u32;
        loop {
            let error = match Self::resume(reader).await {
                Ok(subscribed) => {
                    tracing::info!(stream = %cx.queue, attempt, "resubscribed to the stream");
                    return subscribed;
                }
                Err(error) => error,
            };
            tracing::warn!(stream = %cx.queue, attempt, %error, "failed to resubscribe");
            // Deleted. A stream that is only unavailable is reported as `Lost`.
            if error.kind() == ErrorKind::NotFound {
                reader.restart();
            }
            attempt = attempt.saturating_add(1);
            cx.state.send_replace(ConsumerState::Recovering { attempt, reason: error.to_string() });
            backoff.pause().await;
        }
    }

    /// Subscribes at the last known message, whose redelivery shows that the stream is the same.
    async fn resume(reader: &Reader) -> Result<Self> {
        let (anchor, resume) = {
            let progress = reader.progress.lock();
            (progress.anchor(), progress.resume())
        };
        let from = match resume {
            Some(resume) => StreamOffset::Offset(anchor.unwrap_or(resume)),
            None if reader.recreated.load(Ordering::Acquire) => StreamOffset::First,
            None => reader.from,
        };
        Self::open(reader, from, resume.or_else(|| from.number()), anchor).await
    }

    async fn open(
        reader: &Reader,
        from: StreamOffset,
        expected: Option<u64>,
        anchor: Option<u64>,
    ) -> Result<Self> {
        let mut arguments = reader.broker_filter().map_or_else(Headers::new, Filter::arguments);
        arguments.insert(STREAM_OFFSET.to_owned(), reader.argument(from)?);
        let queue = reader.cx.queue.as_ref().to_owned();
        let prefetch = reader.prefetch;
        let subscription = Subscription { queue, prefetch, exclusive: false, arguments };
        let channel = reader.cx.client.consuming_link().await?.subscribe(subscription).await?;
        let settler = channel.settler();
        let recreation = Recreation::new(anchor);
        Ok(Self { channel, settler, recreation, expected, has_delivered: false, gap: None })
    }

    /// Classifies a delivery, and reports a gap before it.
    pub(super) async fn arrived(
        &mut self,
        reader: &Reader,
        offset: u64,
        id: Option<&str>,
    ) -> Arrival {
        if self.gap.is_some() {
            return Arrival::AfterGap;
        }
        if self.recreation.check_delivery(reader, offset, id).await {
            return Arrival::Recreated;
        }
        let has_delivered = std::mem::replace(&mut self.has_delivered, true);
        let expected = self.expected.unwrap_or(offset);
        if offset < expected {
            return Arrival::BeforeStart;
        }
        self.expected = Some(offset.saturating_add(1));
        // Retention removes whole segments, which can only show as a small gap at the start.
        let is_explained = has_delivered && is_routine(reader, expected, offset);
        if offset == expected || is_explained {
            return Arrival::Wanted;
        }
        match reader.cx.lifecycle.unless_closing(report_gap(reader, expected, offset)).await {
            Some(Ok(Some(gap))) if reader.on_failure.stops() => {
                self.gap = Some(gap);
                Arrival::AfterGap
            }
            Some(Ok(_)) => Arrival::Wanted,
            Some(Err(error)) if reader.on_failure.stops() => Arrival::Unchecked(error),
            Some(Err(error)) => {
                tracing::warn!(
                    stream = %reader.cx.queue, expected, %error,
                    "stream offsets are missing; cannot check whether retention removed them"
                );
                Arrival::Wanted
            }
            None => Arrival::AfterGap,
        }
    }
}

/// Turns `Next` or `Last` into an offset, because the end moves during a reconnect or restart.
/// Returns `false` if another process has saved a different checkpoint first.
async fn fix_start(reader: &Reader) -> Result<bool> {
    let probe = Probe::new(&reader.cx).await?;
    let (origin, last_id) = if reader.from == StreamOffset::Last {
        (probe.last_chunk().await?.map_or(0, |first| first.offset), None)
    } else {
        probe.end().await?.map_or((0, None), |End { next, last_id }| (next, last_id))
    };
    let next = match &reader.checkpoints {
        Some(checkpoints) => checkpoints.load_or_insert(origin).await?,
        None => origin,
    };
    reader.start_at(next, last_id.filter(|_| next == origin));
    Ok(next == origin)
}

/// The broker skips messages if it filters, and may use one offset itself when it starts a segment.
fn is_routine(reader: &Reader, expected: u64, offset: u64) -> bool {
    reader.broker_filter().is_some() || offset <= expected.saturating_add(1)
}

/// Reports the missing offsets from `expected` up to `offset`. Returns those that retention removed.
async fn report_gap(reader: &Reader, expected: u64, offset: u64) -> Result<Option<StreamGap>> {
    let stream = &reader.cx.queue;
    let oldest = Probe::new(&reader.cx).await?.oldest().await?;
    // Retention may have removed more since this delivery was sent.
    let kept_from = oldest.clamp(expected, offset);
    let removed = (kept_from > expected).then_some(StreamGap { expected, oldest: kept_from });
    if let Some(gap) = removed {
        reader.add_gap(gap);
        if reader.on_failure.stops() {
            return Ok(removed);
        }
        tracing::warn!(
            %stream, expected, oldest = kept_from,
            "stream retention removed messages before they were consumed; skipping them"
        );
    }
    if !is_routine(reader, kept_from, offset) {
        let text = format!(
            "the broker did not deliver offsets {kept_from} to {}, and retention does not explain \
             it; unless other clients store their positions in this stream, messages were skipped",
            offset - 1
        );
        tracing::warn!(%stream, "{text}");
        reader.add_gap(StreamGap { expected: kept_from, oldest: offset });
        reader.unexplained_gap.raise(text);
    }
    Ok(removed)
}
