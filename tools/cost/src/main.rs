//! The work whose instructions and allocations `scripts/cost` counts.
//!
//! It uses the calls of the guide. The event owns no heap memory and the handler only counts, so
//! every allocation is the library's. It runs on one thread, whose counts are repeatable.

use std::{
    iter::repeat_n,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use acemq::{Client, Event, Message, consume::Router};
use anyhow::{Result, bail, ensure};
use tokio::sync::Notify;

const USAGE: &str = "usage: cost BROKER QUEUE send|send-all|consume MESSAGES";

/// Below the bound on outstanding publishes: how often that is met depends on the broker's pace.
const BATCH: usize = 500;

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPlaced {
    id: u64,
    cents: u64,
}

impl Event for OrderPlaced {
    const EXCHANGE: &str = "acemq-cost-orders";
    const TYPE: &str = "order.placed";
}

#[derive(Default)]
struct Progress {
    left: AtomicUsize,
    done: Notify,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [broker, queue, work, messages] = &arguments[..] else { bail!(USAGE) };
    let messages: usize = messages.parse()?;
    // A short name: with that of the host it is on every message.
    let mq = acemq::connect(broker).client_name("c").await?;
    let order = OrderPlaced { id: 1_000_000, cents: 4_250 };
    match work.as_str() {
        "send" => {
            declare(&mq, queue).await?;
            for _ in 0..messages {
                mq.send(&order).await?;
            }
        }
        "send-all" => {
            declare(&mq, queue).await?;
            let publisher = mq.event_publisher();
            for sent in (0..messages).step_by(BATCH) {
                publisher.send_all(repeat_n(&order, BATCH.min(messages - sent))).await?;
            }
        }
        "consume" => {
            consume(&mq, queue, messages).await?;
            delete(&mq, queue).await?;
        }
        _ => bail!(USAGE),
    }
    Ok(mq.close().await?)
}

async fn declare(mq: &Client, queue: &str) -> Result<()> {
    let router = Router::with_state(Arc::<Progress>::default()).on_event(count);
    Ok(mq.subscribe(queue, router).await?.close().await?)
}

async fn consume(mq: &Client, queue: &str, messages: usize) -> Result<()> {
    let progress = Arc::new(Progress { left: messages.into(), done: Notify::new() });
    let router = Router::with_state(Arc::clone(&progress)).on_event(count);
    let consumer = mq.subscribe(queue, router).await?;
    progress.done.notified().await;
    consumer.close().await?;
    let acknowledged = consumer.counters().acknowledged;
    ensure!(acknowledged == messages as u64, "{acknowledged} of {messages} were acknowledged");
    Ok(())
}

async fn count(progress: Arc<Progress>, _: Message<OrderPlaced>) -> Result<()> {
    if progress.left.fetch_sub(1, Ordering::Relaxed) == 1 {
        progress.done.notify_one();
    }
    Ok(())
}

/// Deletes what the subscription declared.
async fn delete(mq: &Client, queue: &str) -> Result<()> {
    for suffix in ["", ".dlq", ".parked", ".retry.quorum.2m"] {
        mq.delete_queue(&format!("{queue}{suffix}")).await?;
    }
    Ok(mq.delete_exchange(OrderPlaced::EXCHANGE).await?)
}
