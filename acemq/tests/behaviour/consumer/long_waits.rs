//! Requested waits that outlast the inbox's retention.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{
    Client, Message, Queue,
    consume::{OnFailure, Router},
    idempotency::MemoryIdempotencyStore,
    testing::MemoryBroker,
};
use tokio::time::sleep;

const RETENTION: Duration = Duration::from_hours(2);
const LONG: Duration = Duration::from_hours(9);
const PLACED: &str = "order.placed";

/// Its first run asks to wait, and every later one takes effect.
#[derive(Clone)]
struct Billing {
    wait: fn() -> anyhow::Error,
    runs: Arc<Mutex<u32>>,
}

impl Billing {
    fn new(wait: fn() -> anyhow::Error) -> Self {
        Self { wait, runs: Arc::default() }
    }

    async fn charge(self, _: Message<u32>) -> anyhow::Result<()> {
        let mut runs = self.runs.lock().unwrap();
        *runs += 1;
        if *runs == 1 { Err((self.wait)()) } else { Ok(()) }
    }

    /// Sends an order and its duplicate, and returns the number of effects a day later.
    async fn effects(&self, mq: &Client) -> u32 {
        for pause in [Duration::from_mins(1), Duration::from_hours(24)] {
            mq.send_to_queue("billing", &1).message_type(PLACED).id("o-1").await.unwrap();
            sleep(pause).await;
        }
        *self.runs.lock().unwrap() - 1
    }
}

fn inbox() -> MemoryIdempotencyStore {
    MemoryIdempotencyStore::new().retention(RETENTION)
}

// promise: ID-21
#[tokio::test(start_paused = true)]
async fn wait_beyond_retention_is_kept_and_takes_no_second_effect() {
    let waits: [fn() -> anyhow::Error; 2] =
        [|| acemq::snooze(LONG).into(), || acemq::retry_after(LONG, "the bank is closed").into()];
    for (wait, has_duplicate) in waits.into_iter().flat_map(|wait| [(wait, true), (wait, false)]) {
        let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
        let billing = Billing::new(wait);
        let router = Router::with_state(billing.clone()).on(PLACED, Billing::charge);
        let subscribe = mq.subscribe("billing", router).consumer(|it| it.idempotent(inbox()));
        let consumer = subscribe.await.unwrap();
        if has_duplicate {
            assert_eq!(billing.effects(&mq).await, 1, "{}", wait());
        } else {
            mq.send_to_queue("billing", &1).message_type(PLACED).await.unwrap();
            sleep(LONG - Duration::from_secs(1)).await;
            assert_eq!(*billing.runs.lock().unwrap(), 1, "{}", wait());
            sleep(LONG / 50).await;
            assert_eq!(*billing.runs.lock().unwrap(), 2, "{}", wait());
        }
        let counters = consumer.counters();
        assert_eq!((counters.parked, counters.duplicates), (0, has_duplicate.into()));
        mq.close().await.unwrap();
    }
}

/// A consumer that waits in place must neither reorder nor reject the message.
#[tokio::test(start_paused = true)]
async fn wait_in_place_beyond_retention_keeps_message_and_takes_no_second_effect() {
    let waits: [fn() -> anyhow::Error; 2] =
        [|| acemq::snooze(LONG).into(), || acemq::retry_after(LONG, "the bank is closed").into()];
    for (wait, is_ordered) in waits.into_iter().flat_map(|wait| [(wait, true), (wait, false)]) {
        let mq = acemq::connect(MemoryBroker::new().url()).await.unwrap();
        mq.declare_queue(&Queue::new("billing").ordered()).await.unwrap();
        let billing = Billing::new(wait);
        let forever = OnFailure::retry_forever(Duration::from_secs(30));
        let consumer = mq.consumer("billing").idempotent(inbox());
        let consumer = match is_ordered {
            true => consumer.ordered_by_key().on_failure(forever),
            false => consumer.allow_missing_ids().reject_failures(forever),
        };
        let consumer = consumer.with_state(billing.clone()).start(Billing::charge).await.unwrap();
        assert_eq!(billing.effects(&mq).await, 1, "{}, ordered: {is_ordered}", wait());
        assert_eq!(consumer.counters().acknowledged, 2);
        mq.close().await.unwrap();
    }
}
