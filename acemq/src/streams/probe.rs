//! Finding the first and last offsets of a stream.
//!
//! AMQP 0-9-1 has no method for this, and a stream's declared message count is 0 on RabbitMQ 3.10
//! and seconds late elsewhere. A probe therefore subscribes briefly, without the reader's filter.

use std::{future::poll_fn, sync::Arc, time::Duration};

use tokio::time::timeout;

use crate::{
    envelope::{HeaderValue, Headers},
    error::{Error, ErrorKind, Result},
    handler::{HandlerContext, stream_offset},
    transport::{ConsumeChannel, ConsumeEvent, Link, STREAM_OFFSET, Subscription},
};

/// A stream that delivers nothing for this long counts as empty.
const QUIET: Duration = Duration::from_millis(500);
/// A pause of this length marks the end of a stream.
const PAUSE: Duration = Duration::from_millis(50);
/// The prefetch. RabbitMQ before 4.0 sends at least a whole chunk.
const WINDOW: u16 = 100;

#[derive(Debug)]
pub(super) struct Found {
    pub(super) offset: u64,
    pub(super) id: Option<String>,
}

/// The first offset of the newest chunk, and the newest message.
#[derive(Debug)]
pub(super) struct LastChunk {
    pub(super) first: u64,
    pub(super) last: Found,
}

pub(super) struct Probe<'a> {
    link: Arc<dyn Link>,
    stream: &'a str,
}

impl<'a> Probe<'a> {
    pub(super) async fn new(cx: &'a HandlerContext) -> Result<Self> {
        Ok(Self { link: cx.client.consuming_link().await?, stream: &cx.queue })
    }

    /// The first message at or after `offset`; `None` if the stream ends earlier or does not respond.
    pub(super) async fn first_from(&self, offset: HeaderValue) -> Result<Option<Found>> {
        let mut channel = self.read_from(offset, 1).await?;
        self.next_of(&mut *channel, QUIET).await
    }

    /// The newest chunk; `None` for an empty stream. A busy stream may have grown since.
    pub(super) async fn last_chunk(&self) -> Result<Option<LastChunk>> {
        let mut channel = self.read_from("last".into(), WINDOW).await?;
        let Some(first) = self.next_of(&mut *channel, QUIET).await? else { return Ok(None) };
        let mut chunk = LastChunk { first: first.offset, last: first };
        let to_its_end = async {
            while let Some(found) = self.next_of(&mut *channel, PAUSE).await? {
                if found.offset > chunk.last.offset {
                    chunk.last = found;
                }
            }
            Ok(())
        };
        match timeout(QUIET, to_its_end).await {
            Ok(Err(error)) => Err(error),
            // A stream that never pauses has no exact end.
            Ok(Ok(())) | Err(_) => Ok(Some(chunk)),
        }
    }

    async fn read_from(
        &self,
        offset: HeaderValue,
        prefetch: u16,
    ) -> Result<Box<dyn ConsumeChannel>> {
        self.link
            .subscribe(Subscription {
                queue: self.stream.to_owned(),
                prefetch,
                exclusive: false,
                arguments: Headers::from([(STREAM_OFFSET.to_owned(), offset)]),
            })
            .await
    }

    /// Returns `None` if nothing arrives within `quiet`, and an error if the channel ends.
    async fn next_of(
        &self,
        channel: &mut dyn ConsumeChannel,
        quiet: Duration,
    ) -> Result<Option<Found>> {
        let failed = |why: &str| {
            let what = format!("cannot look up the offsets of stream \"{}\": {why}", self.stream);
            Error::new(ErrorKind::Lost, what).with_queue(self.stream)
        };
        match timeout(quiet, poll_fn(|context| channel.poll_next(context))).await {
            Ok(ConsumeEvent::Delivery(delivery)) => {
                channel.settler().ack(delivery.tag);
                let properties = delivery.properties;
                let offset = stream_offset(&properties.headers)
                    .ok_or_else(|| failed("a delivery has no stream offset"))?;
                Ok(Some(Found { offset, id: properties.message_id.map(Into::into) }))
            }
            Ok(ConsumeEvent::Ended(end)) => Err(failed(&end.to_string())),
            Err(_) => Ok(None),
        }
    }
}
