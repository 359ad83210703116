//! Reads the dead-letter and parking queues for the CLI.

use std::collections::BTreeSet;

use acemq::{
    Client,
    replay::{PeekHazard, QueuedMessage},
    topology::names::home_of,
};
use tokio::{runtime::Handle, task::block_in_place};

use super::{
    letters::{Letters, letter_queues},
    story::{Fix, Remedy},
    tracer::Tracer,
};
use crate::{
    avro::{self, Registry},
    failure::Result,
    guard::Guard,
    output::counted,
    search::{Fields, unreadable_note},
};

/// How many messages of each queue are read.
const READ_LIMIT: u64 = 100_000;

pub(super) struct Reader<'a> {
    pub(super) mq: &'a Client,
    pub(super) guard: &'a Guard<'a>,
    pub(super) registry: &'a Registry,
    pub(super) read_quorum: bool,
}

impl Reader<'_> {
    /// Reads the dead letters of the `named` queues, or else of all.
    pub(super) async fn read(
        &self,
        named: &[String],
        tracer: &mut Tracer<'_>,
        letters: &mut Letters,
    ) {
        for queue in queues(named, tracer, letters).await {
            let (gap, remedy) = match self.read_queue(&queue, letters).await {
                Ok(Read::Missing) => continue,
                Ok(Read::Whole { unreadable }) => {
                    if unreadable > 0 {
                        let gap = unreadable_note(&counted(unreadable, "message"));
                        letters.gap_with(Some(&queue), gap, Remedy::None);
                    }
                    letters.read.insert(queue);
                    continue;
                }
                Ok(Read::Head) => {
                    let flag = format!("--search={}", tracer.question.term.typed());
                    let search = Fix {
                        advice: format!("search the rest of {queue}"),
                        command: tracer.sources.on_broker("dlq list", &[&flag], &queue),
                    };
                    let gap = format!("only its first {READ_LIMIT} messages were read");
                    (gap, Remedy::Search(search))
                }
                Ok(Read::Quorum { messages }) => {
                    let messages = counted(messages, "message");
                    let gap = format!("{messages} not read, because it is a quorum queue");
                    (gap, Remedy::ReadQuorum)
                }
                Err(failure) => (failure.text().to_owned(), Remedy::Repeat),
            };
            letters.gap_with(Some(&queue), gap, remedy);
            letters.unread.insert(queue);
        }
        for name in named {
            let exists = |queue| letters.read.contains(queue) || letters.unread.contains(queue);
            if !letter_queues(name).iter().any(exists) {
                tracer.coverage.gap(format!("{name} has no dead-letter or parking queue"));
            }
        }
    }

    async fn read_queue(&self, queue: &str, letters: &mut Letters) -> Result<Read> {
        let Some(info) = self.mq.inspect_queue(queue).await? else { return Ok(Read::Missing) };
        self.guard.check_no_other_reader(&info).await?;
        let messages = info.messages;
        let mut unreadable = 0;
        if messages == 0 {
            return Ok(Read::Whole { unreadable });
        }
        if !self.read_quorum && self.guard.probe(queue).await? == Some(PeekHazard::Quorum) {
            return Ok(Read::Quorum { messages });
        }
        let peek = self.guard.peek(queue).await?.require_complete().limit(READ_LIMIT);
        let scan = peek.scan(|message| {
            unreadable += u64::from(!offer(&message, self.registry, letters));
            true
        });
        if scan.await? > READ_LIMIT {
            return Ok(Read::Head);
        }
        Ok(Read::Whole { unreadable })
    }
}

/// Offers a message with its decoded body. Returns `false` if it may be wanted, but cannot be read.
pub(super) fn offer(message: &QueuedMessage, registry: &Registry, letters: &mut Letters) -> bool {
    let avro = decode_avro(message, registry);
    let fields = Fields::of_message(message).with_body(avro.as_deref());
    letters.offer(message, &fields) || !fields.is_unreadable
}

fn decode_avro(message: &QueuedMessage, registry: &Registry) -> Option<String> {
    let content_type = message.content_type();
    if !avro::is_registered(content_type) {
        return None;
    }
    // The callback is synchronous. Only the first message of each schema waits for the database.
    block_in_place(|| Handle::current().block_on(registry.decode(content_type, message.body())))?
        .ok()
}

enum Read {
    Missing,
    Whole {
        unreadable: u64,
    },
    /// The queue is longer than [`READ_LIMIT`].
    Head,
    Quorum {
        messages: u64,
    },
}

async fn queues(
    named: &[String],
    tracer: &mut Tracer<'_>,
    letters: &mut Letters,
) -> BTreeSet<String> {
    let Tracer { broker, coverage, .. } = tracer;
    let mut queues = BTreeSet::new();
    for name in named {
        let mut homes = broker.with_partitions(name, coverage).await;
        let failures = broker.failures_queues().find(|(_, subscription)| subscription == name);
        homes.extend(failures.map(|(queue, _)| queue.to_owned()));
        queues.extend(homes.iter().flat_map(|home| letter_queues(home)));
    }
    if named.is_empty() {
        queues.extend(broker.readable().filter(|name| home_of(name).is_some()).cloned());
        if let Some(why) = broker.blindness() {
            let gap = format!("the dead-letter queues are unknown: {why}");
            letters.gap_with(None, gap, Remedy::Management);
        }
    }
    queues
}
