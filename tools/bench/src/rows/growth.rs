//! How the ratio to the raw clients changes with size.

use std::sync::Arc;

use acemq::Client;
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use tokio::task::JoinSet;

use super::{
    consume::{MANY_HANDLERS, PREFETCH, consumer, handle_all},
    publish_serial::{publish_each, send_each},
    relay,
};
use crate::{
    bench::{Bench, QueueKind::Classic, body, declare, holds, publisher},
    finding::{Comparison, Finding, Growth, Measure},
    outbox,
    pairs::{Reading, Way, in_turns, timed},
    raw::{self, Content, Raw},
    row::Row,
};

const QUEUES: &str = "the messages shared among so many classic queues, each with a task that \
    publishes its share and then consumes it, against the same on lapin; 1,000 confirms in flight \
    in all, prefetch 200; opening and closing each consumer is part of the time";
const PUBLISHERS: &str = "the messages shared among so many tasks that each wait for one confirm \
    after the other, on one client, against as many on one channel of lapin; a classic queue";
const BODIES: &str = "bodies of that size published to a classic queue and then consumed, against \
    the same on lapin; up to 1,000 confirms in flight, prefetch 200; no more messages than make 40 MB";
const TABLE: &str = "as `relay/by-hand/classic`, with so many published records in the table, \
    whose bodies are empty";

const IN_FLIGHT: usize = 1_000;
const MAX_BYTES: usize = 40_000_000;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::new("growth/queues", QUEUES, queues).messages(4_000),
        Row::new("growth/publishers", PUBLISHERS, publishers).messages(1_280),
        Row::new("growth/bodies", BODIES, bodies).rounds(9).messages(2_000),
        Row::new("growth/table", TABLE, table).messages(8_000),
    ]
}

async fn queues(bench: &Bench) -> Result<Vec<Finding>> {
    over("queues", [1, 10, 100], async |queues| {
        round_trips(bench, queues, bench.messages.div_ceil(queues), body()).await
    })
    .await
}

async fn bodies(bench: &Bench) -> Result<Vec<Finding>> {
    over("bytes of a body", powers_of_ten(2, 7), async |size| {
        round_trips(bench, 1, bench.messages.min(MAX_BYTES / size), vec![b'.'; size].into()).await
    })
    .await
}

async fn publishers(bench: &Bench) -> Result<Vec<Finding>> {
    let (mq, messages) = (&bench.mq, bench.messages);
    over("publishers", [1, 8, 64], async |publishers| {
        compare(bench, messages, async |way| {
            let publish = |queue: String, task| {
                let (mq, channel) = (mq.clone(), Arc::clone(&bench.raw.publishing));
                let share = (task..messages).step_by(publishers).len();
                async move {
                    match way {
                        Way::Acemq => send_each(mq, queue, share).await,
                        Way::Reference => publish_each(channel, queue, share).await,
                    }
                }
            };
            let work = |queue: String| {
                in_tasks((0..publishers).map(|task| publish(queue.clone(), task)).collect())
            };
            bench.time_publishing(mq, Classic, work).await
        })
        .await
    })
    .await
}

async fn table(bench: &Bench) -> Result<Vec<Finding>> {
    outbox::in_postgres(bench, async |outbox| {
        let mut filled = 0;
        over("rows in the table", powers_of_ten(3, 7), async |rows| {
            outbox.fill_published(rows - filled, 0).await?;
            filled = rows;
            compare(bench, bench.messages, async |way| {
                let took = relay::in_batches(bench, Classic, outbox, way).await?;
                outbox.remove_relayed().await?;
                Ok(took)
            })
            .await
        })
        .await
    })
    .await
}

fn powers_of_ten(from: u32, to: u32) -> impl Iterator<Item = usize> {
    (from..=to).map(|power| 10_usize.pow(power))
}

async fn over(
    axis: &str,
    sizes: impl IntoIterator<Item = usize>,
    mut compare: impl AsyncFnMut(usize) -> Result<Comparison>,
) -> Result<Vec<Finding>> {
    let mut points = Vec::new();
    for size in sizes {
        points.push((size, compare(size).await?));
    }
    Ok(vec![Finding::Growth(Growth { axis: axis.to_owned(), points })])
}

async fn compare(
    bench: &Bench,
    messages: usize,
    reading: impl AsyncFn(Way) -> Result<Reading>,
) -> Result<Comparison> {
    Comparison::of(Measure::FOR_INFORMATION, messages, in_turns(bench.rounds, reading).await?)
}

async fn in_tasks(work: Vec<impl Future<Output = Result<()>> + Send + 'static>) -> Result<()> {
    JoinSet::from_iter(work).join_all().await.into_iter().collect()
}

/// Publishes `messages` messages to each of `queues` queues, and consumes them.
async fn round_trips(
    bench: &Bench,
    queues: usize,
    messages: usize,
    body: Bytes,
) -> Result<Comparison> {
    let (mq, in_flight) = (&bench.mq, IN_FLIGHT / queues);
    // Shared by all readings, because declaring a hundred takes longer than a reading.
    let queues = try_join_all((0..queues).map(|_| declare(mq, Classic))).await?;
    let comparison = compare(bench, queues.len() * messages, async |way| {
        let trips = queues.iter().cloned().map(|queue| Trip {
            queue,
            body: body.clone(),
            messages,
            in_flight,
        });
        let took = match way {
            Way::Acemq => {
                timed(in_tasks(trips.map(|it| it.with_acemq(mq.clone())).collect())).await?
            }
            Way::Reference => {
                timed(in_tasks(trips.map(|it| it.by_hand(bench.raw.clone())).collect())).await?
            }
        };
        for queue in &queues {
            holds(mq, queue, 0).await?;
        }
        Ok(took)
    })
    .await;
    for queue in &queues {
        mq.delete_queue(queue).await?;
    }
    comparison
}

struct Trip {
    queue: String,
    body: Bytes,
    messages: usize,
    in_flight: usize,
}

impl Trip {
    async fn with_acemq(self, mq: Client) -> Result<()> {
        let publisher = publisher(&mq, self.queue.clone());
        self.publish(|| async {
            ensure!(publisher.send(&self.body).await?.confirmed(), "a message was not confirmed");
            Ok(())
        })
        .await?;
        handle_all(consumer(&mq, &self.queue, MANY_HANDLERS), self.messages, self.body.len()).await
    }

    async fn by_hand(self, raw: Raw) -> Result<()> {
        let properties = || Content::SameAsAcemq.properties(&self.queue);
        self.publish(|| raw::send(&raw.publishing, &self.queue, &self.body, properties())).await?;
        let channel = raw.consuming().await?;
        raw::consume_bodies(channel, self.queue, self.messages, PREFETCH, self.body.len()).await
    }

    async fn publish<F: Future<Output = Result<()>>>(&self, one: impl Fn() -> F) -> Result<()> {
        let sends = stream::repeat_with(one).take(self.messages);
        sends.buffer_unordered(self.in_flight).try_collect().await
    }
}
