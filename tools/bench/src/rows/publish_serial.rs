//! Confirmed publishing, one at a time.

use std::sync::Arc;

use acemq::Client;
use anyhow::{Result, ensure};
use lapin::Channel;

use crate::{
    bench::{Bench, QueueKind, body, publisher},
    finding::Measure,
    pairs::{Pair, alternate},
    raw::{self, Content},
    row::Row,
};

const ABOUT: &str = "serial `send().await`, against lapin awaiting each publish and its confirm; \
    persistent and mandatory";

pub(super) fn rows() -> Vec<Row> {
    let rows = QueueKind::BOTH.map(|kind| {
        let pairs = async move |bench: &Bench| run(bench, kind).await;
        Row::compare(format!("publish/serial/{kind}"), ABOUT, Measure::time_at_most(1.03), pairs)
            .rounds(15)
            .messages(200)
    });
    rows.into()
}

async fn run(bench: &Bench, kind: QueueKind) -> Result<Vec<Pair>> {
    let (mq, channel, messages) = (&bench.mq, &bench.raw.publishing, bench.messages);
    alternate(
        bench.rounds,
        async || {
            let work = |queue| publish_each(Arc::clone(channel), queue, messages);
            bench.time_publishing(mq, kind, work).await
        },
        async || {
            let work = |queue| send_each(mq.clone(), queue, messages);
            bench.time_publishing(mq, kind, work).await
        },
    )
    .await
}

pub(super) async fn publish_each(
    channel: Arc<Channel>,
    queue: String,
    messages: usize,
) -> Result<()> {
    for _ in 0..messages {
        raw::publish(&channel, &queue, Content::SameAsAcemq).await?;
    }
    Ok(())
}

pub(super) async fn send_each(mq: Client, queue: String, messages: usize) -> Result<()> {
    let (publisher, body) = (publisher(&mq, queue), body());
    for _ in 0..messages {
        ensure!(publisher.send(&body).await?.confirmed(), "a message was not confirmed");
    }
    Ok(())
}
