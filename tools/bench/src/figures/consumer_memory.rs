//! A consumer's memory while large messages wait for its handlers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{HandlerError, Message, codec::RawBytes};
use anyhow::Result;
use bytes::Bytes;
use tokio::{sync::Semaphore, time::sleep};

use super::{Figure, Rounds, figure, in_child, peak_memory};
use crate::{
    Options,
    bench::{Bench, QueueKind::Classic, declare, publisher, wait_for_depth},
};

pub(super) const ABOUT: &str = "peak memory growth after connecting, while one handler consumes 1 \
    MiB bodies with prefetch 20; the handler blocks for a second and then takes 5 ms per message; \
    the limit is twice the 20 MiB prefetched, because the allocator retains freed memory";

pub(super) const FIGURES: &[Figure] =
    &[figure("peak", "MB", Some(42.0)), figure("peak / (prefetch x body)", "", None)];

const PREFETCH: u16 = 20;
const BODY: usize = 1 << 20;
/// Long enough for the whole prefetch to arrive.
const HELD: Duration = Duration::from_secs(1);
const WORK: Duration = Duration::from_millis(5);
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) async fn run(bench: &Bench) -> Result<Rounds> {
    let mut rounds = Vec::with_capacity(bench.rounds);
    for _ in 0..bench.rounds {
        let queue = declare(&bench.mq, Classic).await?;
        let body = Bytes::from(vec![b'.'; BODY]);
        let to = publisher(&bench.mq, queue.clone());
        for _ in 0..bench.messages {
            to.send(&body).await?;
        }
        wait_for_depth(&bench.mq, &queue, bench.messages).await?;
        let messages = bench.messages.to_string();
        let figures = in_child(bench, &["--hold", &queue, "--messages", &messages]).await?;
        wait_for_depth(&bench.mq, &queue, 0).await?;
        bench.mq.delete_queue(&queue).await?;
        rounds.push(figures);
    }
    Ok(rounds)
}

/// The child process: consumes a queue and prints its memory growth.
pub(super) async fn consume(options: &Options, queue: &str) -> Result<()> {
    let mq = acemq::connect(&options.broker).client_name("bench").await?;
    mq.inspect_queue(queue).await?;
    let gate = Arc::new(Semaphore::new(0));
    let handled = Arc::new(AtomicUsize::new(0));
    let before = peak_memory()?;
    let (held, counted) = (Arc::clone(&gate), Arc::clone(&handled));
    let handler = move |message: Message<Bytes>| {
        let (held, counted) = (Arc::clone(&held), Arc::clone(&counted));
        async move {
            let _open = held.acquire().await?;
            sleep(WORK).await;
            counted.fetch_add(usize::from(message.payload().len() == BODY), Ordering::Relaxed);
            Ok::<_, HandlerError>(())
        }
    };
    let consumer = mq.consumer(queue).codec(RawBytes::default()).prefetch(PREFETCH).declare(false);
    let consumer = consumer.start(handler).await?;
    sleep(HELD).await;
    gate.add_permits(1);
    let messages = options.messages_of(0);
    while handled.load(Ordering::Relaxed) < messages {
        sleep(POLL_INTERVAL).await;
    }
    consumer.close().await?;
    let peak = peak_memory()? - before;
    mq.close().await?;
    let all = f64::from(PREFETCH) * BODY as f64 / 1e6;
    println!("{}", serde_json::to_string(&[peak, peak / all])?);
    Ok(())
}
