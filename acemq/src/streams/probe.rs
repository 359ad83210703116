//! Finding the first and last offsets of a stream.
//!
//! AMQP 0-9-1 has no method for this, and a stream's declared message count is 0 on RabbitMQ 3.10
//! and seconds late elsewhere. A probe therefore subscribes briefly, without the reader's filter.
//!
//! Silence proves nothing, because a delivery may be stuck in the network. A probe stops only when
//! the broker has answered later requests on the same channel, which cannot overtake a delivery.
//! Even then, `last` is silent while the newest chunk waits for a quorum of replicas. Only silence at
//! `first` shows that a stream is empty.

use std::{future::poll_fn, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::timeout;

use crate::{
    envelope::{HeaderValue, Headers},
    error::{Error, ErrorKind, Result},
    handler::{HandlerContext, stream_offset},
    transport::{ConsumeChannel, ConsumeEvent, Link, STREAM_OFFSET, Subscription},
};

/// How long to wait for a delivery before asking the broker whether one is in transit.
const PAUSE: Duration = Duration::from_millis(50);
/// How many answers without a delivery show that a new subscription has nothing to read. The broker
/// starts it asynchronously.
const ANSWERS_AT_START: u32 = 10;
/// The same after a delivery. The broker sends more while it processes the acks.
const ANSWERS_LATER: u32 = 1;
/// The prefetch. RabbitMQ before 4.0 sends at least a whole chunk.
const WINDOW: u16 = 100;

#[derive(Debug)]
pub(super) struct Found {
    pub(super) offset: u64,
    pub(super) id: Option<String>,
}

/// The end of a stream.
#[derive(Debug)]
pub(super) struct End {
    /// The offset after the newest message.
    pub(super) next: u64,
    /// The id of that message, if known.
    pub(super) last_id: Option<String>,
}

pub(super) struct Probe<'a> {
    link: Arc<dyn Link>,
    stream: &'a str,
    /// How long the newest chunk may stay uncommitted.
    commit_timeout: Duration,
}

impl<'a> Probe<'a> {
    pub(super) async fn new(cx: &'a HandlerContext) -> Result<Self> {
        let link = cx.client.consuming_link().await?;
        Ok(Self { link, stream: &cx.queue, commit_timeout: cx.client.options().connect_timeout })
    }

    /// The first message at or after `offset`; `None` if the stream ends earlier.
    pub(super) async fn first_from(&self, offset: HeaderValue) -> Result<Option<Found>> {
        let mut channel = self.read_from(offset, 1).await?;
        self.next_if_any(&mut *channel, ANSWERS_AT_START).await
    }

    /// The oldest offset of a stream that is known to have messages.
    pub(super) async fn oldest(&self) -> Result<u64> {
        let found = self.first_from("first".into()).await?.map(|found| found.offset);
        found.ok_or_else(|| self.error(ErrorKind::Timeout, "its oldest message was not delivered"))
    }

    /// The first message of the newest chunk; `None` if the stream is empty.
    pub(super) async fn last_chunk(&self) -> Result<Option<Found>> {
        let mut channel = self.read_from("last".into(), 1).await?;
        self.start_of_last(&mut *channel).await
    }

    /// Where the stream ends at some time during this call; `None` if it is empty.
    pub(super) async fn end(&self) -> Result<Option<End>> {
        // A busy stream is never read to its end, but its next message shows where that was.
        let mut new = self.read_from("next".into(), 1).await?;
        tokio::select! {
            found = self.next(&mut *new) => Ok(Some(End { next: found?.offset, last_id: None })),
            end = self.read_to_end() => end,
        }
    }

    async fn read_to_end(&self) -> Result<Option<End>> {
        let mut channel = self.read_from("last".into(), WINDOW).await?;
        let Some(mut last) = self.start_of_last(&mut *channel).await? else {
            return Ok(None);
        };
        while let Some(found) = self.next_if_any(&mut *channel, ANSWERS_LATER).await? {
            if found.offset > last.offset {
                last = found;
            }
        }
        Ok(Some(End { next: last.offset.saturating_add(1), last_id: last.id }))
    }

    /// The first delivery of a subscription at `last`; `None` if the stream is empty.
    async fn start_of_last(&self, channel: &mut dyn ConsumeChannel) -> Result<Option<Found>> {
        if let Some(found) = self.next_if_any(channel, 1).await? {
            return Ok(Some(found));
        }
        if self.first_from("first".into()).await?.is_none() {
            return Ok(None);
        }
        let Ok(found) = timeout(self.commit_timeout, self.next(channel)).await else {
            let why = format!(
                "its newest messages were not delivered within {:?}; check that a majority of its \
                 replicas is running",
                self.commit_timeout
            );
            return Err(self.error(ErrorKind::Timeout, &why));
        };
        found.map(Some)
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

    /// The next delivery; `None` if the broker gives this many `answers` without sending one.
    async fn next_if_any(
        &self,
        channel: &mut dyn ConsumeChannel,
        answers: u32,
    ) -> Result<Option<Found>> {
        for _ in 0..answers {
            if let Ok(found) = timeout(PAUSE, self.next(channel)).await {
                return found.map(Some);
            }
            channel.round_trip().await?;
        }
        self.next(channel).now_or_never().transpose()
    }

    /// Waits for a delivery, and fails if the channel ends. Cancel safe.
    async fn next(&self, channel: &mut dyn ConsumeChannel) -> Result<Found> {
        let failed = |why: &str| self.error(ErrorKind::Lost, why);
        match poll_fn(|context| channel.poll_next(context)).await {
            ConsumeEvent::Delivery(delivery) => {
                channel.settler().ack(delivery.tag);
                let properties = delivery.properties;
                let offset = stream_offset(&properties.headers)
                    .ok_or_else(|| failed("a delivery has no stream offset"))?;
                Ok(Found { offset, id: properties.message_id.map(Into::into) })
            }
            ConsumeEvent::Ended(end) => Err(failed(&end.to_string())),
        }
    }

    fn error(&self, kind: ErrorKind, why: &str) -> Error {
        let what = format!("cannot look up the offsets of stream \"{}\": {why}", self.stream);
        Error::new(kind, what).with_queue(self.stream)
    }
}
