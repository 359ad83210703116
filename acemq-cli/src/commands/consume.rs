//! `acemq consume`: printing a queue's messages.

use std::{
    borrow::Cow,
    future::{pending, ready},
    pin::pin,
    time::Duration,
};

use acemq::{Client, HandlerError, Message, codec::Decode, replay::PeekHazard};
use bytes::Bytes;
use clap::Args;
use tokio::{
    sync::{mpsc, oneshot},
    task::block_in_place,
    time::{sleep, timeout},
};

use crate::{
    connect::BrokerArguments,
    context::Context,
    exit::Exit,
    failure::{Failure, Result},
    guard::Guard,
    management::ManagementArguments,
    output::{MessageView, Output},
};

/// The default of --prefetch. It bounds the memory that a sudden run of large bodies takes.
const PREFETCH: u16 = 256;
/// The same with --follow, which keeps its prefetch whatever the size of the bodies.
const FOLLOW_PREFETCH: u16 = 20;
/// How long a stop waits for the message that a prefetch of 1 has released.
const IN_TRANSIT: Duration = Duration::from_secs(1);
/// The default of --count with --peek.
const PEEK_LIMIT: u64 = 100;

/// Consume messages from a queue and print them
///
/// Exits when the queue is empty, unless --follow is set. A message is acknowledged after it is
/// printed, and requeued if printing fails. After a kill, up to --prefetch messages repeat.
///
/// --peek leaves all messages in the queue, and refuses a read that could lose or reorder them. A
/// quorum work queue needs --force, and an ordered queue or a consumer's backlog --allow-reorder.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Consume {
    /// Queue to consume from
    queue: String,
    /// Maximum number of messages; no others are removed
    #[arg(long, short = 'n', value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Wait for more messages when the queue is empty
    #[arg(long, short)]
    follow: bool,
    /// Leave the messages in the queue; --count defaults to 100
    #[arg(long, conflicts_with_all = ["follow", "prefetch", "timeout"])]
    peek: bool,
    /// Peek even if messages may be lost (quorum queue with a delivery limit, auto-delete queue)
    #[arg(long, requires = "peek", conflicts_with_all = ["follow", "prefetch", "timeout"])]
    force: bool,
    /// Read an ordered queue (single active consumer), although that can reorder its messages
    #[arg(long)]
    allow_reorder: bool,
    /// Stop after this time; with --follow and --count, exit with 6 if fewer arrived
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    timeout: Option<Duration>,
    /// Print only the bodies: text with a trailing newline, binary data unchanged
    #[arg(long, conflicts_with = "json")]
    body_only: bool,
    /// Maximum unacknowledged messages; always 1 on an ordered queue, and with --follow and --count
    /// [default: 256; 20 with --follow; 1 on a quorum queue with --follow or into a pipe]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    prefetch: Option<u16>,
    #[command(flatten)]
    broker: BrokerArguments,
    #[command(flatten)]
    management: ManagementArguments,
}

const EXAMPLES: &str = "\
Examples:
  acemq consume orders
  acemq consume orders --count 1 --body-only
  acemq consume orders --follow --json | jq .body
  acemq consume orders --peek --count 10
  acemq consume orders --follow --count 3 --timeout 30s";

/// Prints whole messages or only their bodies.
#[derive(Clone, Copy, Debug)]
pub(super) struct Show {
    only_body: bool,
}

impl Show {
    pub(super) fn new(only_body: bool) -> Self {
        Self { only_body }
    }

    pub(super) fn print(self, message: MessageView<'_>, output: &Output) -> Result {
        if self.only_body { message.print_body(output) } else { message.print(output) }
    }
}

/// A message to print, and the sender that reports it as printed.
type Arrival = (Message<Bytes>, oneshot::Sender<()>);

/// Prints a message, and returns whether --count is reached.
type Print<'a> = &'a mut dyn FnMut(&Message<Bytes>) -> Result<bool>;

/// Why consuming ended.
enum End {
    /// The queue is empty, or --count is reached.
    Done,
    Interrupted,
    TimedOut,
}

impl Consume {
    pub(crate) async fn run(self, context: &Context) -> Result {
        let mq = self.broker.connect(context).await?;
        let result = match self.peek {
            true => self.peek(&mq, context).await,
            false => self.consume(&mq, context).await,
        };
        let closed = mq.close().await;
        result?;
        Ok(closed?)
    }

    fn guard<'a>(&'a self, mq: &'a Client, context: &'a Context) -> Guard<'a> {
        Guard::new(mq, &self.broker, &self.management, self.force, context)
            .allow_reorder(self.allow_reorder)
    }

    /// The prefetch. It is 1 where returning prefetched messages would change their fate.
    async fn prefetch(&self, mq: &Client, context: &Context) -> Result<u16> {
        let default = if self.follow { FOLLOW_PREFETCH } else { PREFETCH };
        let wanted = self.prefetch.unwrap_or(default);
        // Subscribing reports a missing or forbidden queue.
        let queue = match mq.inspect_queue(&self.queue).await {
            Ok(Some(queue)) => queue,
            Err(error) if error.is_transient() => return Err(error.into()),
            _ => return Ok(wanted),
        };
        let guard = self.guard(mq, context);
        if !guard.must_keep_order(&self.queue).await? {
            // A drain takes all that it has prefetched, unless its output closes.
            let may_return = self.prefetch.is_none() && (self.follow || output_may_close());
            let is_counted = may_return
                && matches!(
                    guard.probe(&self.queue).await?,
                    Some(PeekHazard::Quorum | PeekHazard::UnknownType)
                );
            if is_counted && !self.follow && self.count.is_none() {
                context.output.note(
                    "reading one message at a time, because a pipe can close early; --prefetch 256 \
                     is faster, but counts a delivery against each unprinted message",
                );
            }
            return Ok(if is_counted { 1 } else { wanted });
        }
        if self.prefetch != Some(1) && self.count.is_none() {
            context
                .output
                .note("using --prefetch 1 to keep the queue's order; see --allow-reorder");
        }
        if queue.consumers > 0 {
            context.output.warn("the queue has another consumer, so this one may only stand by");
        }
        Ok(1)
    }

    async fn peek(&self, mq: &Client, context: &Context) -> Result {
        let limit = self.count.unwrap_or(PEEK_LIMIT);
        let mut messages = Vec::new();
        let queue = mq.inspect_queue(&self.queue).await?;
        let is_shared = queue.as_ref().is_some_and(|queue| queue.consumers > 0);
        let ready = match queue {
            Some(queue) if queue.messages == 0 => 0,
            _ => {
                let guard = self.guard(mq, context);
                let keep = |message| {
                    messages.push(message);
                    true
                };
                let peek = guard.peek(&self.queue).await?.limit(limit);
                tokio::select! {
                    ready = peek.scan(keep) => ready?,
                    // Closing the client then settles the copies that are in flight.
                    () = context.interrupt.requested() => return Err(Failure::interrupted()),
                }
            }
        };
        for message in &messages {
            Show::new(self.body_only).print(message.into(), &context.output)?;
        }
        if is_shared {
            context
                .output
                .warn("the queue has consumers; the messages that they hold are not shown");
        } else if messages.is_empty() {
            context.output.note("the queue is empty");
        }
        if ready > limit {
            let shown = messages.len();
            context.output.warn(format!("showing {shown} of {ready}; increase --count for more"));
        }
        Ok(())
    }

    async fn consume(&self, mq: &Client, context: &Context) -> Result {
        let prefetch = self.prefetch(mq, context).await?;
        let mut printed = 0;
        let mut print = |message: &Message<Bytes>| {
            // A terminal or a pipe may take its time, and the connection must not wait for it.
            block_in_place(|| Show::new(self.body_only).print(message.into(), &context.output))?;
            printed += 1;
            Ok(self.count == Some(printed))
        };
        let end = match self.follow {
            true => self.follow(mq, prefetch, &mut print, context).await?,
            false => self.drain(mq, prefetch, &mut print, context).await?,
        };
        match end {
            _ if self.count == Some(printed) => Ok(()),
            End::Done => {
                if printed == 0 {
                    context.output.note("the queue is empty");
                }
                Ok(())
            }
            End::Interrupted if self.follow && self.count.is_none() => Ok(()),
            End::Interrupted => Err(Failure::interrupted()),
            End::TimedOut => match self.count {
                Some(count) if self.follow => {
                    let text = format!("timed out after {printed} of {count} messages");
                    Err(Failure::new(Exit::TimedOut, text).help("increase --timeout"))
                }
                _ => Ok(()),
            },
        }
    }

    /// Prints the messages that are ready.
    async fn drain(
        &self,
        mq: &Client,
        prefetch: u16,
        print: Print<'_>,
        context: &Context,
    ) -> Result<End> {
        let mut end = End::Done;
        let mut failure = None;
        let stop = async { end = self.stopped(context).await };
        let take = |message| print(&message).map_err(|failed| failure = Some(failed)).is_ok();
        let limit = self.count.unwrap_or(u64::MAX);
        // A lost ack matters more than a closed pipe, which exits with 0.
        mq.drain_queue(&self.queue, limit, prefetch, stop, take).await?;
        failure.map_or(Ok(end), Err)
    }

    /// Prints messages as they arrive. Unlike a drain, a consumer outlasts any outage.
    async fn follow(
        &self,
        mq: &Client,
        prefetch: u16,
        print: Print<'_>,
        context: &Context,
    ) -> Result<End> {
        let is_one_by_one = prefetch == 1;
        // With a count, prefetch no extra message: a quorum queue counts its requeue as a delivery.
        let prefetch = if self.count.is_some() { 1 } else { prefetch };
        let (sender, mut arrivals) = mpsc::channel(1);
        let consumer = mq
            .consumer::<Bytes>(&*self.queue)
            .codec(AnyBody)
            .prefetch(prefetch)
            // Reading a queue must not create it.
            .declare(false)
            // Printing crashes nothing, so redelivered messages are neither moved nor delayed.
            .crash_limit(u32::MAX)
            .start(move |message| send_to_printer(message, sender.clone()))
            .await?;
        let mut stopped = pin!(self.stopped(context));
        let mut is_counted = false;
        // A failure drops the consumer, which requeues the unprinted message.
        let end = loop {
            let (message, done) = tokio::select! {
                biased;
                end = &mut stopped => break end,
                arrival = arrivals.recv() => {
                    arrival.ok_or_else(|| Failure::new(Exit::Unreachable, "the consumer stopped"))?
                }
            };
            is_counted = print(&message)?;
            if is_counted {
                // Pause before the last ack, which would free prefetch for another delivery.
                consumer.pause().await?;
            }
            done.send(()).ok();
            if is_counted {
                break End::Done;
            }
        };
        // The last ack has let the broker send another message, which closing would return.
        if is_one_by_one
            && !is_counted
            && let Ok(Some((message, done))) = timeout(IN_TRANSIT, arrivals.recv()).await
        {
            is_counted = print(&message)?;
            consumer.pause().await?;
            done.send(()).ok();
        }
        // Closing waits for the message in flight, so it must still be printed.
        let mut closing = pin!(consumer.close());
        loop {
            tokio::select! {
                biased;
                closed = &mut closing => return Ok(closed.map(|()| end)?),
                Some((message, done)) = arrivals.recv(), if !is_counted => {
                    is_counted = print(&message)?;
                    done.send(()).ok();
                }
            }
        }
    }

    /// Completes on a signal, or after --timeout.
    async fn stopped(&self, context: &Context) -> End {
        tokio::select! {
            biased;
            () = context.interrupt.requested() => End::Interrupted,
            () = sleep(self.timeout.unwrap_or_default()), if self.timeout.is_some() => End::TimedOut,
        }
    }
}

/// Whether another process reads the output, and can exit before this one.
#[cfg(unix)]
fn output_may_close() -> bool {
    use std::os::{fd::AsFd as _, unix::fs::FileTypeExt as _};

    let output = std::io::stdout().as_fd().try_clone_to_owned().map(std::fs::File::from);
    let Ok(metadata) = output.and_then(|output| output.metadata()) else { return true };
    metadata.file_type().is_fifo() || metadata.file_type().is_socket()
}

#[cfg(not(unix))]
fn output_may_close() -> bool {
    !std::io::IsTerminal::is_terminal(&std::io::stdout())
}

/// Waits until the message is printed. Otherwise it stays unsettled, and is requeued on close.
async fn send_to_printer(
    message: Message<Bytes>,
    arrivals: mpsc::Sender<Arrival>,
) -> std::result::Result<(), HandlerError> {
    let (done, printed) = oneshot::channel();
    let handed_over = arrivals.send((message, done)).await;
    if handed_over.is_err() || printed.await.is_err() {
        pending::<()>().await;
    }
    Ok(())
}

/// A codec that accepts any body as bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnyBody;

impl Decode<Bytes> for AnyBody {
    fn accepts(&self, _content_type: Option<&str>) -> bool {
        true
    }

    fn codec_name(&self) -> Cow<'_, str> {
        "AnyBody".into()
    }

    fn decode(
        &self,
        body: Bytes,
        _content_type: Option<&str>,
    ) -> impl Future<Output = acemq::Result<Bytes>> + Send {
        ready(Ok(body))
    }
}
