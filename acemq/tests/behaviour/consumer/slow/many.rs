//! Many consumers on one connection, and an idle connection.

use std::time::Duration;

use acemq::{Client, Consumer, Queue};
use futures_util::future::join_all;
use testkit::{BrokerVersion, eventually};

use super::{
    fixture::{SOON, next, recorder, settled},
    losses::{own_broker, wait_for_resubscribe},
};

const QUEUES: usize = 20;
const OF_EACH: usize = 10;

/// Starts several consumers per queue, all on one connection.
async fn many_consumers(mq: &Client, queues: &[String]) -> Vec<Consumer> {
    let mut consumers = Vec::new();
    for queue in queues {
        mq.declare_queue(&Queue::new(&**queue).classic().dead_letters()).await.unwrap();
        let started =
            (0..OF_EACH).map(|_| mq.consumer::<String>(&**queue).start(recorder().0).into_future());
        for consumer in join_all(started).await {
            consumers.push(consumer.unwrap());
        }
    }
    consumers
}

async fn assert_many_consumers_recover(version: BrokerVersion) {
    let mut broker = own_broker(version, "").await;
    let mq = acemq::connect(broker.url()).await.unwrap();
    let queues: Vec<_> = (0..QUEUES).map(|number| format!("orders.{number}")).collect();
    let consumers = many_consumers(&mq, &queues).await;
    // First a graceful restart, then a kill, which could lose recently declared queues.
    for losses in [1, 2] {
        if losses == 2 {
            broker.kill();
        }
        broker.restart().await;
        for consumer in &consumers {
            wait_for_resubscribe(consumer, losses).await;
        }
        for queue in &queues {
            eventually("each of them is there", SOON, async || {
                let found = mq.inspect_queue(queue).await;
                matches!(found, Ok(Some(queue)) if queue.consumers as usize == OF_EACH)
            })
            .await;
            for _ in 0..OF_EACH {
                mq.send_to_queue(queue, "o-1").await.unwrap();
            }
        }
        let handled = || consumers.iter().map(|it| it.counters().acknowledged).sum::<u64>();
        let all = losses * (QUEUES * OF_EACH) as u64;
        // Messages acknowledged just before a loss may be redelivered.
        eventually("all are handled", SOON, async || handled() >= all).await;
    }
    mq.close().await.unwrap();
}

const CHILD: &str = "ACEMQ_TEST_IDLE_CHILD_URL";

/// The CPU time of this process.
#[cfg(target_os = "linux")]
fn process_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    // The times are the 12th and 13th fields after the parenthesized name, in hundredths of a
    // second.
    let fields: Vec<_> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    let ticks: u64 = fields[11..13].iter().map(|field| field.parse::<u64>().unwrap()).sum();
    Duration::from_millis(ticks * 10)
}

// Runs in a child process, so that other tests do not add CPU time.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn connection_without_heartbeats_idles_without_cpu() {
    if let Ok(url) = std::env::var(CHILD) {
        let mq = acemq::connect(url).await.unwrap();
        mq.declare_queue(&Queue::new("orders")).await.unwrap();
        let (record, mut seen) = recorder::<String>();
        let consumer = mq.consumer::<String>("orders").start(record).await.unwrap();
        mq.send_to_queue("orders", "o-1").await.unwrap();
        next(&mut seen).await;
        settled(&consumer, 1).await;
        let before = process_time();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let taken = process_time() - before;
        assert!(taken < Duration::from_millis(500), "{taken:?} in five seconds");
        mq.close().await.unwrap();
        return;
    }
    let broker = own_broker(BrokerVersion::V3, "heartbeat = 0").await;
    let child = tokio::process::Command::from(testkit::rerun_this_test())
        .env(CHILD, format!("{}?heartbeat=0", broker.url()))
        .output();
    let child = child.await.unwrap();
    let said = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && said.contains("1 passed"), "{said}");
}

mod soak {
    use super::*;

    // promise: BX-9
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs RabbitMQ"]
    async fn many_consumers_survive_rabbitmq_3_restart_and_kill() {
        assert_many_consumers_recover(BrokerVersion::V3).await;
    }

    // promise: BX-9
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs RabbitMQ"]
    async fn many_consumers_survive_rabbitmq_4_restart_and_kill() {
        assert_many_consumers_recover(BrokerVersion::V4).await;
    }
}
