// A cache in each replica, from which an event evicts an entry.
//
// The cache is cleared when an outage ends, because a price that is cached during it can change
// unnoticed too. The broker user needs permissions on the queue's generated name, which begins with the
// client's name.

use std::{collections::HashMap, sync::Arc, time::Duration};

use acemq::{Client, Consumer, Event, Message, Queue, RetryPolicy, consume::{ConsumerState, Router}};
use tokio::sync::watch;

type Cache = Arc<tokio::sync::Mutex<HashMap<u32, u64>>>;

#[derive(serde::Serialize, serde::Deserialize)]
struct PriceChanged {
    product: u32,
}

impl Event for PriceChanged {
    const EXCHANGE: &str = "prices";
    const TYPE: &str = "price.changed";
    const ALLOW_UNROUTABLE: bool = true; // no replica may be running
}

async fn evict(cache: Cache, changed: Message<PriceChanged>) -> anyhow::Result<()> {
    cache.lock().await.remove(&changed.payload().product);
    Ok(())
}

async fn clear_after_outages(cache: Cache, mut states: watch::Receiver<ConsumerState>) {
    while states.changed().await.is_ok() {
        if matches!(*states.borrow_and_update(), ConsumerState::Receiving) {
            cache.lock().await.clear();
        }
    }
}

async fn listen(mq: &Client, cache: Cache) -> acemq::Result<Consumer> {
    let router = Router::with_state(Arc::clone(&cache)).on_event(evict);
    let name = mq.declare_queue(&Queue::new("").exclusive()).await?.name; // a unique name
    let failed = |suffix| Queue::new(format!("{name}.{suffix}")).exclusive().max_length(100);
    let topology = router.topology(Queue::new(&name).exclusive());
    mq.declare(&topology.queue(failed("dlq")).queue(failed("parked"))).await?;

    let subscription =
        mq.subscribe(name, router).retry(RetryPolicy::fixed(3, Duration::from_secs(1)));
    let consumer = subscription.consumer(|consumer| consumer.declare(false)).await?;
    tokio::spawn(clear_after_outages(cache, consumer.states()));
    Ok(consumer)
}
