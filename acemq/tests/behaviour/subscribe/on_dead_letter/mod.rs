//! `Subscribe::on_dead_letter`. An order is a word that says how its charge ends.

mod causes;
mod copies;
mod foreign;
mod options;
mod waiting;

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use acemq::{Client, Message, RetryPolicy, Subscribe, consume::Router, testing::MemoryBroker};
use anyhow::bail;
use testkit::eventually;

use crate::support::Broker;

const SOON: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const PLACED: &str = "order.placed";

/// One call of the dead letters' handler.
#[derive(Clone, Debug, PartialEq)]
struct Call {
    order: String,
    attempt: u32,
    reason: String,
}

#[derive(Clone, Default)]
struct Shop(Arc<Mutex<Vec<Call>>>);

impl Shop {
    fn router(&self) -> Router<Self> {
        Router::with_state(self.clone()).on(PLACED, give_up)
    }

    fn subscribe(&self, mq: &Client, queue: &str) -> Subscribe {
        billing(mq, queue).on_dead_letter(self.router())
    }

    fn note(&self, order: &Message<String>) {
        let reason = order.envelope().error().expect("a reason").to_owned();
        let call = Call { order: order.payload().clone(), attempt: order.attempt(), reason };
        self.0.lock().unwrap().push(call);
    }

    fn calls(&self) -> Vec<Call> {
        self.0.lock().unwrap().clone()
    }

    /// Waits for `count` calls, and returns each order with its reason, sorted.
    async fn reasons(&self, count: usize) -> Vec<String> {
        eventually("the handler is called", SOON, async || self.calls().len() >= count).await;
        let describe = |call: Call| format!("{}: {}", call.order, call.reason);
        let mut reasons: Vec<_> = self.calls().into_iter().map(describe).collect();
        reasons.sort();
        reasons
    }
}

async fn charge(order: Message<String>) -> anyhow::Result<()> {
    match order.payload().trim_end_matches(char::is_numeric) {
        "fatal" => bail!(acemq::fatal("blocked")),
        "error" => bail!("unavailable"),
        "panic" => panic!("a bug"),
        "hang" => pending().await,
        _ => Ok(()),
    }
}

async fn give_up(shop: Shop, order: Message<String>) -> anyhow::Result<()> {
    shop.note(&order);
    Ok(())
}

/// Like `give_up`, but the first attempt fails.
async fn give_up_slowly(shop: Shop, order: Message<String>) -> anyhow::Result<()> {
    shop.note(&order);
    anyhow::ensure!(order.attempt() > 1, "the shop is unavailable");
    Ok(())
}

/// The subscription without `on_dead_letter`.
fn billing(mq: &Client, queue: &str) -> Subscribe {
    mq.subscribe(queue, Router::new().on(PLACED, charge).on("order.paid", charge))
}

fn two_attempts() -> RetryPolicy {
    RetryPolicy::fixed(2, Duration::from_millis(10))
}

async fn client() -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    (broker, mq)
}

/// A unique name. The subscription's queues are deleted after the test.
fn queue_on(broker: &Broker) -> String {
    let queue = broker.name("billing");
    broker.leaves(format!("{queue}.retry.quorum.2m"));
    for suffix in ["", ".dlq", ".parked", ".retry.quorum.2m"] {
        broker.leaves(format!("{queue}.failures{suffix}"));
    }
    queue
}

async fn place(mq: &Client, queue: &str, order: &str) {
    let send = mq.send_to_queue(queue, order).message_type(PLACED);
    send.id(order).ordering_key(order).await.unwrap();
}

async fn holds(mq: &Client, queue: &str, count: u64) {
    eventually(&format!("{queue} has {count} messages"), SOON, async || {
        mq.inspect_queue(queue).await.unwrap().is_some_and(|info| info.messages == count)
    })
    .await;
}
