//! `acemq publish`: messages from arguments, files and standard input.
//!
//! A blocking thread (`source`) reads the input into drafts, and a bounded channel carries them to
//! the publisher. The unconfirmed messages are limited by number and size, so memory does not grow
//! with the input. The first failure stops the reading.

mod draft;
mod source;

use std::{
    collections::{BTreeSet, HashMap},
    path::PathBuf,
    sync::Arc,
};

use acemq::{Client, ErrorKind, Publisher, Receipt, codec::RawBytes};
use bytes::Bytes;
use clap::Args;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use self::{
    draft::{Draft, TraceArguments},
    source::{Input, Source},
};
use crate::{
    commands::dlq::retention,
    connect::BrokerArguments,
    context::Context,
    failure::{Failure, Result, ignore_broken_pipe},
    input,
    outgoing::{EnvelopeArguments, Target, TargetArguments},
    output::Line,
};

/// The most unconfirmed messages.
const IN_FLIGHT: usize = 200;
/// The most KiB of unconfirmed bodies.
const IN_FLIGHT_KIB: usize = 64 * 1024;
/// How many messages are read ahead.
const READ_AHEAD: usize = 8;

/// Publish messages with publisher confirms
///
/// The body comes from the argument or standard input. --file sends one message per file; --lines
/// one per line, and --envelopes one per JSON object. Exits with 0 once every message is in a queue,
/// and stops at the first failure.
///
/// To move messages between queues, use `acemq dlq replay QUEUE --exact --to OTHER`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Publish {
    /// Message body
    #[arg(conflicts_with = "file")]
    body: Option<String>,
    /// Read a body from this file, or - for standard input; may be repeated
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Send each line as a body: JSON, unless --content-type is set
    #[arg(long, conflicts_with_all = ["body", "id"])]
    lines: bool,
    /// Read JSON objects as messages in the format of `consume --json`
    #[arg(long, conflicts_with_all = ["body", "id", "lines", "content_type"])]
    envelopes: bool,
    /// Drop unroutable messages instead of failing
    #[arg(long)]
    allow_unroutable: bool,
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    envelope: EnvelopeArguments,
    #[command(flatten)]
    trace: TraceArguments,
    #[command(flatten)]
    broker: BrokerArguments,
}

const EXAMPLES: &str = "\
Examples:
  acemq publish --queue orders '{\"id\": \"o-1\"}'
  acemq publish --exchange events --routing-key order.placed -H tenant=acme --file order.json
  acemq publish --queue orders --lines < orders.jsonl
  acemq publish --queue photos --content-type image/png --file cat.png
  acemq publish --queue orders --envelopes --file saved.jsonl";

/// The number published, and the first failure.
#[derive(Default)]
struct Outcome {
    published: u64,
    /// How many of them receivers may no longer recognize as duplicates.
    forgotten: u64,
    failure: Option<Failure>,
}

impl Publish {
    pub(crate) async fn run(self, context: &Context) -> Result {
        if self.envelopes && self.envelope.compress.is_some() {
            return Err(Failure::usage("--compress cannot be used with --envelopes")
                .help("remove --compress; each body keeps its encoding"));
        }
        let source = Source {
            input: self.input()?,
            content_type: self.envelope.content_type.clone(),
            arguments: self.trace.clone(),
        };
        let target = match self.envelopes {
            // Each message may name its destination.
            true => self.target.target(),
            false => Some(self.target.required()?),
        };
        let mq = self.broker.connect(context).await?;
        let (sender, drafts) = mpsc::channel(READ_AHEAD);
        // Reading standard input blocks.
        let reading = tokio::task::spawn_blocking(move || source.read(&sender));
        let outcome = self.publish_all(&mq, target, drafts, context).await;
        drop(reading);
        let closed = mq.close().await;
        self.report(outcome, context)?;
        Ok(closed?)
    }

    fn input(&self) -> Result<Input> {
        if let Some(body) = &self.body {
            return Ok(Input::Body(body.clone().into()));
        }
        let files = input::files_or_standard_input(self.file.clone())?;
        input::check(&files)?;
        match (self.lines, self.envelopes) {
            (true, _) => Ok(Input::Lines(files)),
            (_, true) => Ok(Input::Envelopes(files)),
            _ if files.len() > 1 && self.envelope.id.is_some() => {
                Err(Failure::usage("--id cannot be used with several files")
                    .help("omit --id, or publish one file at a time"))
            }
            _ => Ok(Input::Files(files)),
        }
    }

    async fn publish_all(
        &self,
        mq: &Client,
        target: Option<Target>,
        drafts: mpsc::Receiver<Result<Draft>>,
        context: &Context,
    ) -> Outcome {
        let progress = context.output.progress(None, "published");
        let stopped = CancellationToken::new();
        let room = Arc::new(Semaphore::new(IN_FLIGHT_KIB));
        let mut publishers = Publishers { mq, target, known: HashMap::new() };
        let drafts = stream::unfold(drafts, |mut drafts| async move {
            let draft: Result<Draft> = drafts.recv().await?;
            Some((draft, drafts))
        });
        let mut dropped = BTreeSet::new();
        let sends = drafts
            .inspect(|draft| {
                let fields = draft.iter().flat_map(|draft| &draft.dropped).copied();
                let new = Vec::from_iter(fields.filter(|field| dropped.insert(*field)));
                if !new.is_empty() {
                    context.output.warn(format!(
                        "--envelopes does not keep {}; `acemq dlq export` makes a full copy",
                        new.join(", ")
                    ));
                }
            })
            .take_until(context.interrupt.requested())
            .take_until(stopped.cancelled())
            .then(|draft| {
                let kib = draft.as_ref().map_or(0, |draft: &Draft| draft.body.len() / 1024);
                let kib = u32::try_from(kib.min(IN_FLIGHT_KIB)).unwrap_or(u32::MAX);
                let room = Arc::clone(&room).acquire_many_owned(kib);
                async move { (draft, room.await.ok()) }
            })
            .map(|(draft, room)| {
                let may_be_forgotten = draft.as_ref().is_ok_and(|draft| draft.may_be_forgotten);
                let ready_to_send = draft.and_then(|draft| Ok((publishers.of(&draft)?, draft)));
                let sent = self.send(ready_to_send);
                async move {
                    let sent = sent.await;
                    drop(room);
                    (sent, may_be_forgotten)
                }
            })
            .buffered(IN_FLIGHT);
        tokio::pin!(sends);
        let mut outcome = Outcome::default();
        while let Some((sent, may_be_forgotten)) = sends.next().await {
            let printed = sent.and_then(|(receipt, target)| {
                outcome.published += 1;
                outcome.forgotten += u64::from(may_be_forgotten);
                progress.add(1);
                ignore_broken_pipe(self.print(&receipt, &target, context))
            });
            if let Err(failure) = printed {
                stopped.cancel();
                outcome.failure.get_or_insert(failure);
            }
        }
        outcome
    }

    async fn send(
        &self,
        message: Result<(Publisher<Bytes, RawBytes>, Draft)>,
    ) -> Result<(Receipt, Target)> {
        let (publisher, draft) = message?;
        let mut message = self.envelope.apply(draft.fields.apply(publisher.send(&draft.body)));
        if self.allow_unroutable {
            message = message.allow_unroutable();
        }
        let receipt = message.await.map_err(|error| {
            let failure = match error.kind() {
                ErrorKind::Unroutable => Failure::from(error)
                    .help("declare the queue or bind one, or publish with --allow-unroutable"),
                _ => Failure::from(error),
            };
            match &draft.place {
                Some(place) => failure.during(place),
                None => failure,
            }
        })?;
        let target = Target {
            exchange: publisher.exchange().to_owned(),
            routing_key: publisher.routing_key().to_owned(),
        };
        Ok((receipt, target))
    }

    fn print(&self, receipt: &Receipt, target: &Target, context: &Context) -> Result {
        let output = &context.output;
        if output.is_json() {
            return output.object(&json!({
                "id": receipt.message_id(),
                "exchange": target.exchange,
                "routing_key": target.routing_key,
                "confirmed": receipt.confirmed(),
            }));
        }
        if self.is_one() {
            return output.line(Line::new().text("published ").strong(receipt.message_id()));
        }
        Ok(())
    }

    /// Whether there is one message, whose id is printed.
    fn is_one(&self) -> bool {
        !self.lines && !self.envelopes && self.file.len() < 2
    }

    fn report(&self, outcome: Outcome, context: &Context) -> Result {
        let Outcome { published, forgotten, failure } = outcome;
        let output = &context.output;
        if let Some(warning) = retention::warning(forgotten) {
            output.warn(warning);
        }
        let failure =
            failure.or_else(|| context.interrupt.is_requested().then(Failure::interrupted));
        if !self.is_one() {
            let messages = if published == 1 { "message" } else { "messages" };
            match failure {
                Some(_) => {
                    output.note(format!("published {published} {messages} before the failure"))
                }
                None if output.is_json() => {}
                None => output.line(format!("published {published} {messages}"))?,
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// One publisher per target and content type.
struct Publishers<'a> {
    mq: &'a Client,
    /// Overrides each message's destination.
    target: Option<Target>,
    known: HashMap<(Target, String), Publisher<Bytes, RawBytes>>,
}

impl Publishers<'_> {
    fn of(&mut self, draft: &Draft) -> Result<Publisher<Bytes, RawBytes>> {
        let refused = |why, help| {
            let failure = Failure::usage(why).help(help);
            draft.place.iter().fold(failure, |failure, place| failure.during(place))
        };
        if self.target.is_none() && draft.is_dead_letter {
            return Err(refused(
                "this dead letter would return to its dead-letter queue",
                "pass --queue or --exchange, or move it with `acemq dlq replay`, whose \
                 --body-file changes the body",
            ));
        }
        let target = self.target.clone().or_else(|| draft.target.clone()).ok_or_else(|| {
            refused(
                "no destination given",
                "pass --queue or --exchange, or set \"exchange\" and \"routing_key\" in each line",
            )
        })?;
        let key = (target, draft.content_type.clone());
        if let Some(publisher) = self.known.get(&key) {
            return Ok(publisher.clone());
        }
        let (Target { exchange, routing_key }, content_type) = key.clone();
        let publisher = self
            .mq
            .publisher::<Bytes>(exchange, routing_key)
            .codec(RawBytes::of_type(content_type));
        Ok(self.known.entry(key).or_insert(publisher).clone())
    }
}
