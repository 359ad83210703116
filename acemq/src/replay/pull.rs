//! Reading a bounded number of messages from a queue, one window at a time.
//!
//! Each window is a consumer whose prefetch is the size of the window. Its messages are acknowledged
//! only after that consumer is cancelled, so the broker never delivers a message past the bound.
//!
//! Messages that stay are held unacknowledged until the end, or they would be delivered again.
//! RabbitMQ scans a channel's unacknowledged messages for every ack, so acks behind many held
//! messages take quadratic time. The reader therefore moves to a new channel as they accumulate.

use std::{future::poll_fn, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout};

use crate::{
    connection::Client,
    envelope::Headers,
    error::{Error, ErrorKind, Result},
    transport::{ConsumeChannel, ConsumeEnd, ConsumeEvent, Delivery, Link, Subscription},
};

/// The most message bodies in memory, and the most duplicates that a crash can leave.
const WINDOW: u16 = 256;

/// How many messages a channel holds, if the connection has enough channels.
const HELD_PER_CHANNEL: u64 = 1_024;

/// The backoff for asking the broker whether a silent queue is empty.
const FIRST_QUIET: Duration = Duration::from_millis(200);
const LONGEST_QUIET: Duration = Duration::from_secs(2);

/// How long a queue that has messages may deliver none, on top of the publishing timeouts.
const LONGEST_SILENCE: Duration = Duration::from_secs(30);

/// How long to wait for more requeued messages to become ready. Expired ones never do.
const LONGEST_RETURN: Duration = Duration::from_secs(2);
const RETURN_POLL: Duration = Duration::from_millis(10);

/// A queue being read.
pub(super) struct Pull {
    link: Arc<dyn Link>,
    queue: Arc<str>,
    current: Segment,
    earlier: Vec<Segment>,
    held_per_channel: u64,
    /// Whether the queue had other consumers, which take requeued messages at once.
    is_shared: bool,
    patience: Duration,
    /// Messages still to read: in all, and in the current window.
    left: u64,
    left_in_window: u16,
    widest_window: u16,
    reading: Reading,
}

/// A channel, and the stretch of the queue that was read on it.
struct Segment {
    channel: Box<dyn ConsumeChannel>,
    delivered: u64,
    held: Vec<u64>,
    to_ack: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reading {
    Subscribed,
    /// Deliveries that were in flight still arrive.
    Cancelled,
    Over,
}

/// The number of ready messages in a queue that must exist. `doing` names the operation in errors.
pub(super) async fn ready(link: &dyn Link, queue: &str, doing: &str) -> Result<u64> {
    match link.inspect_queue(queue).await? {
        Some(info) => Ok(info.messages),
        None => {
            let text = format!("{doing} queue {queue:?}: there is no such queue");
            Err(Error::new(ErrorKind::NotFound, text).with_queue(queue))
        }
    }
}

impl Pull {
    /// Starts to read at most `bound` messages. `removes` says whether some may be acknowledged
    /// while others are held. `max_prefetch` narrows the windows of a slow reader.
    pub(super) async fn open(
        client: &Client,
        link: Arc<dyn Link>,
        queue: Arc<str>,
        bound: u64,
        removes: bool,
        max_prefetch: Option<u16>,
    ) -> Result<Self> {
        let options = client.options();
        let widest_window = max_prefetch.map_or(WINDOW, |most| most.min(WINDOW));
        let first_window = window(bound, widest_window);
        // Half of the free channels are left to the application.
        let channels = if removes { (link.free_channels() as u64 / 2).max(1) } else { 1 };
        Ok(Self {
            is_shared: link.inspect_queue(&queue).await?.is_some_and(|queue| queue.consumers > 0),
            current: Segment::open(&*link, &queue, first_window).await?,
            earlier: Vec::new(),
            held_per_channel: bound.div_ceil(channels).max(HELD_PER_CHANNEL),
            patience: LONGEST_SILENCE + options.confirm_timeout + options.blocked_timeout,
            left: bound,
            left_in_window: first_window,
            widest_window,
            reading: Reading::Subscribed,
            link,
            queue,
        })
    }

    /// The next message of the current window. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Delivery>> {
        let silent_since = Instant::now();
        let mut quiet = FIRST_QUIET;
        while self.left_in_window > 0 && self.reading != Reading::Over {
            let event = poll_fn(|context| self.current.channel.poll_next(context));
            match timeout(quiet, event).await {
                Ok(ConsumeEvent::Delivery(delivery)) => {
                    self.left -= 1;
                    self.left_in_window -= 1;
                    self.current.delivered += 1;
                    return Ok(Some(*delivery));
                }
                Ok(ConsumeEvent::Ended(end)) => {
                    self.reading = Reading::Over;
                    if end != ConsumeEnd::Cancelled {
                        return Err(self.error(ErrorKind::Lost, &end.to_string()));
                    }
                }
                Err(_) if silent_since.elapsed() > self.patience => {
                    let why = format!(
                        "it has messages but delivered none for {:?}; another consumer may be its \
                         single active consumer",
                        self.patience
                    );
                    return Err(self.error(ErrorKind::Timeout, &why));
                }
                Err(_) if ready(&*self.link, &self.queue, "read").await? == 0 => {
                    self.cancel().await?;
                }
                Err(_) => quiet = (quiet * 2).min(LONGEST_QUIET),
            }
        }
        Ok(None)
    }

    /// Requeues a message of the current window when the reader closes.
    pub(super) fn hold(&mut self, tag: u64) {
        self.current.held.push(tag);
    }

    /// Acknowledges a message of the current window when the window ends.
    pub(super) fn remove(&mut self, tag: u64) {
        self.current.to_ack.push(tag);
    }

    /// Starts the next window, if there is one. Each message so far must be held or removed.
    pub(super) async fn next_window(&mut self) -> Result<bool> {
        if self.left == 0 || self.reading != Reading::Subscribed {
            return Ok(false);
        }
        self.left_in_window = window(self.left, self.widest_window);
        // The new consumer starts first, so an auto-delete queue is never without one.
        let scanned = self.current.delivered.saturating_mul(self.current.held.len() as u64);
        if scanned < self.held_per_channel.saturating_pow(2) {
            self.current.channel.set_prefetch(self.left_in_window).await?;
            self.current.acknowledge();
        } else {
            let next = Segment::open(&*self.link, &self.queue, self.left_in_window).await?;
            self.current.channel.cancel().await?;
            self.current.acknowledge();
            self.earlier.push(std::mem::replace(&mut self.current, next));
        }
        Ok(true)
    }

    /// Stops deliveries. [`next`](Self::next) still returns those in flight.
    pub(super) async fn cancel(&mut self) -> Result<()> {
        if self.reading == Reading::Subscribed {
            self.current.channel.cancel().await?;
            self.reading = Reading::Cancelled;
        }
        Ok(())
    }

    /// Requeues the held messages, after [`cancel`](Self::cancel). `Ok` means that the broker has
    /// taken every ack.
    pub(super) async fn close(self) -> Result<()> {
        let Self { link, queue, mut current, earlier: mut segments, .. } = self;
        current.acknowledge();
        segments.push(current);
        let held: usize = segments.iter().map(|segment| segment.held.len()).sum();
        let before =
            if held > 0 && !self.is_shared { link.inspect_queue(&queue).await? } else { None };
        // Newest first: a classic queue searches from its head for a requeued message's position.
        while let Some(segment) = segments.pop() {
            segment.close().await?;
        }
        match before {
            Some(before) => wait_until_ready(&*link, &queue, before.messages + held as u64).await,
            None => Ok(()),
        }
    }

    fn error(&self, kind: ErrorKind, why: &str) -> Error {
        Error::new(kind, format!("read queue {:?}: {why}", self.queue)).with_queue(&*self.queue)
    }
}

impl Segment {
    async fn open(link: &dyn Link, queue: &str, prefetch: u16) -> Result<Self> {
        let (queue, arguments) = (queue.to_owned(), Headers::new());
        let channel =
            link.subscribe(Subscription { queue, prefetch, exclusive: false, arguments }).await?;
        Ok(Self { channel, delivered: 0, held: Vec::new(), to_ack: Vec::new() })
    }

    /// If the channel is lost, [`close`](Self::close) reports it.
    fn acknowledge(&mut self) {
        self.channel.settler().ack_all(&self.to_ack);
        self.to_ack.clear();
    }

    async fn close(mut self) -> Result<()> {
        // Nacks keep a quorum queue's order, but take quadratic time on a classic queue, which
        // requeues a closed channel's messages in one step.
        if self.held.len() <= WINDOW.into() {
            self.held.sort_unstable();
            let settler = self.channel.settler();
            for tag in &self.held {
                settler.nack(*tag, true);
            }
        }
        self.channel.close().await
    }
}

/// Requeued messages become ready some time after the channel closes; the next pass would miss them.
async fn wait_until_ready(link: &dyn Link, queue: &str, expected: u64) -> Result<()> {
    let (mut most, mut grew) = (0, Instant::now());
    while let Some(now) = link.inspect_queue(queue).await?
        && now.messages < expected
    {
        if now.messages > most {
            (most, grew) = (now.messages, Instant::now());
        } else if grew.elapsed() > LONGEST_RETURN {
            let missing = expected - now.messages;
            tracing::warn!(
                queue,
                missing,
                "requeued messages are not ready; they may have expired"
            );
            break;
        }
        sleep(RETURN_POLL).await;
    }
    Ok(())
}

fn window(bound: u64, widest: u16) -> u16 {
    u16::try_from(bound).map_or(widest, |bound| bound.clamp(1, widest))
}
