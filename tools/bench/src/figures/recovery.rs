//! How quickly consumers recover after a broker restart.

use std::time::Duration;

use acemq::{Client, Consumer, HandlerError, Message};
use anyhow::{Context as _, Result};
use testkit::OwnBroker;
use tokio::{
    net::TcpStream,
    sync::mpsc::{UnboundedReceiver, unbounded_channel},
    time::{Instant, sleep},
};

use super::{Figure, Rounds, figure};
use crate::bench::{Bench, QueueKind, declare};

pub(super) const ABOUT: &str = "time from a gracefully restarted private broker accepting \
    connections until every consumer on one connection has handled a message, with the default \
    backoff";

pub(super) const FIGURES: &[Figure] = &[figure("all receive", "ms", None)];

/// The interval between connection attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut broker = OwnBroker::start().await;
    let queues = queues(&broker.url(), bench.messages).await?;
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        // A new client per round, because disconnects in quick succession would increase its
        // reconnect backoff.
        let mq = acemq::connect(broker.url()).client_name("bench").await?;
        let (consumers, mut handled) = consumers(&mq, &queues).await?;
        broker.stop().await;
        let port = broker.url().rsplit(':').next().unwrap_or_default().parse()?;
        let ((), listens) = tokio::join!(broker.restart(), listens(port));
        let sender = connect(&broker.url()).await;
        for consumer in &consumers {
            sender.send_to_queue(consumer.queue(), "here again").await?;
        }
        for _ in &consumers {
            handled.recv().await.context("the consumers are gone")?;
        }
        rounds.push(vec![listens.elapsed().as_secs_f64() * 1e3]);
        sender.close().await?;
        mq.close().await?;
    }
    Ok(rounds)
}

async fn queues(url: &str, count: usize) -> Result<Vec<String>> {
    let mq = acemq::connect(url).client_name("bench").await?;
    let mut queues = Vec::with_capacity(count);
    for _ in 0..count {
        queues.push(declare(&mq, QueueKind::Classic).await?);
    }
    mq.close().await?;
    Ok(queues)
}

/// Starts a consumer per queue. The channel receives one item per handled message.
async fn consumers(
    mq: &Client,
    queues: &[String],
) -> Result<(Vec<Consumer>, UnboundedReceiver<()>)> {
    let (handled, receiver) = unbounded_channel();
    let mut consumers = Vec::with_capacity(queues.len());
    for queue in queues {
        let handled = handled.clone();
        let handler = move |_: Message<String>| {
            let sent = handled.send(());
            async move { sent.map_err(|error| HandlerError::from(acemq::fatal(error))) }
        };
        consumers.push(mq.consumer::<String>(queue).start(handler).await?);
    }
    Ok((consumers, receiver))
}

/// Returns the time at which the port first accepts a connection.
async fn listens(port: u16) -> Instant {
    while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    Instant::now()
}

/// Connects, retrying without backoff.
async fn connect(url: &str) -> Client {
    loop {
        match acemq::connect(url).client_name("bench").await {
            Ok(client) => return client,
            Err(_) => sleep(POLL_INTERVAL).await,
        }
    }
}
