//! The work whose instructions and allocations `scripts/cost` counts.
//!
//! It uses the calls of the guide. The event owns no heap memory and the handler only counts, so
//! every allocation is the library's. It runs on one thread, whose counts are repeatable.

mod progress;
mod raw;

use std::{iter::repeat_n, sync::Arc};

use acemq::{Client, Event, Message, consume::Router};
use anyhow::{Result, bail};

use crate::progress::Progress;

const USAGE: &str = "usage: cost BROKER QUEUE [raw-](send|send-all|consume) MESSAGES";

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

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [broker, queue, work, messages] = &arguments[..] else { bail!(USAGE) };
    let messages: usize = messages.parse()?;
    // A short name: with that of the host it is on every message.
    let mq = acemq::connect(broker).client_name("c").await?;
    match work.strip_prefix("raw-") {
        Some(work) => raw::run(&mq, queue, work, messages).await?,
        None => run(&mq, queue, work, messages).await?,
    }
    Ok(mq.close().await?)
}

async fn run(mq: &Client, queue: &str, work: &str, messages: usize) -> Result<()> {
    let order = OrderPlaced { id: 1_000_000, cents: 4_250 };
    match work {
        "send" => {
            declare(mq, queue).await?;
            for _ in 0..messages {
                mq.send(&order).await?;
            }
        }
        "send-all" => {
            declare(mq, queue).await?;
            let publisher = mq.event_publisher();
            for sent in (0..messages).step_by(BATCH) {
                publisher.send_all(repeat_n(&order, BATCH.min(messages - sent))).await?;
            }
        }
        "consume" => {
            consume(mq, queue, messages).await?;
            delete(mq, queue).await?;
        }
        _ => bail!(USAGE),
    }
    Ok(())
}

async fn declare(mq: &Client, queue: &str) -> Result<()> {
    let router = Router::with_state(Arc::<Progress>::default()).on_event(count);
    Ok(mq.subscribe(queue, router).await?.close().await?)
}

async fn consume(mq: &Client, queue: &str, messages: usize) -> Result<()> {
    let progress = Progress::of(messages);
    let router = Router::with_state(Arc::clone(&progress)).on_event(count);
    progress.finish(&mq.subscribe(queue, router).await?, messages).await
}

async fn count(progress: Arc<Progress>, _: Message<OrderPlaced>) -> Result<()> {
    progress.count();
    Ok(())
}

/// Deletes what the subscription declared.
async fn delete(mq: &Client, queue: &str) -> Result<()> {
    for suffix in ["", ".dlq", ".parked", ".retry.quorum.2m"] {
        mq.delete_queue(&format!("{queue}{suffix}")).await?;
    }
    Ok(mq.delete_exchange(OrderPlaced::EXCHANGE).await?)
}
