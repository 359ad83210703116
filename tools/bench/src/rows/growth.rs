//! The ratio to the raw clients at increasing sizes.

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
    bench::{Bench, QueueKind::Classic, body, declare, publisher, wait_for_depth},
    finding::{Comparison, Finding, Growth, Measure},
    outbox,
    pairs::{Reading, Side, alternate_sides, timed},
    raw::{self, Content, Raw},
    row::Row,
};

const QUEUES: &str = "messages split across classic queues, each with a task that publishes and \
    then consumes its share, against the same on lapin; 1,000 confirms in flight in total, \
    prefetch 200; includes opening and closing each consumer";
const PUBLISHERS: &str = "messages split across tasks that each await every confirm, on one \
    client, against as many tasks on one lapin channel; a classic queue";
const BODIES: &str = "bodies of each size published to a classic queue and then consumed, against \
    the same on lapin; up to 1,000 confirms in flight, prefetch 200; at most 40 MB per sample";
const TABLE: &str = "as `relay/by-hand/classic`, with a growing number of published records (with \
    empty bodies) in the table";

const IN_FLIGHT: usize = 1_000;
const MAX_BYTES: usize = 40_000_000;

pub(super) fn rows() -> Vec<Row> {
    vec![
        Row::new("growth/queues", QUEUES, queues).messages(3_000),
        Row::new("growth/publishers", PUBLISHERS, publishers).messages(640),
        Row::new("growth/bodies", BODIES, bodies).messages(2_000),
        Row::new("growth/table", TABLE, table).messages(4_000),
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
        compare(bench, messages, async |side| {
            let publish = |queue: String, task| {
                let (mq, channel) = (mq.clone(), Arc::clone(&bench.raw.publishing));
                let share = (task..messages).step_by(publishers).len();
                async move {
                    match side {
                        Side::Acemq => send_each(mq, queue, share).await,
                        Side::Reference => publish_each(channel, queue, share).await,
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
        over("rows in the table", powers_of_ten(3, 7).step_by(2), async |rows| {
            outbox.fill_published(rows - filled, 0).await?;
            filled = rows;
            compare(bench, bench.messages, async |side| {
                let took = relay::in_batches(bench, Classic, outbox, side).await?;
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
    reading: impl AsyncFn(Side) -> Result<Reading>,
) -> Result<Comparison> {
    Comparison::of(
        Measure::FOR_INFORMATION,
        messages,
        alternate_sides(bench.rounds, reading).await?,
    )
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
    let comparison = compare(bench, queues.len() * messages, async |side| {
        let trips = queues.iter().cloned().map(|queue| Trip {
            queue,
            body: body.clone(),
            messages,
            in_flight,
        });
        let took = match side {
            Side::Acemq => {
                timed(in_tasks(trips.map(|it| it.with_acemq(mq.clone())).collect())).await?
            }
            Side::Reference => {
                timed(in_tasks(trips.map(|it| it.baseline(bench.raw.clone())).collect())).await?
            }
        };
        for queue in &queues {
            wait_for_depth(mq, queue, 0).await?;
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

    async fn baseline(self, raw: Raw) -> Result<()> {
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
