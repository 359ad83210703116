//! A read changes no message's fate, or is refused.

mod refusals;
mod slow;

use std::time::Duration;

use acemq::{Queue, RetryPolicy};
use testkit::{BrokerVersion, VirtualHost};

use super::{PATIENCE, Site, column};
use crate::support::{Ended, Run as _};

/// The delay queue of [`Site::with_delay_queue`].
const DELAY_QUEUE: &str = "jobs.retry.quorum.1h";

/// An empty virtual host on RabbitMQ 4, with the management API.
async fn site() -> (VirtualHost, Site) {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let site = Site::managed(&host, "jobs").await;
    (host, site)
}

impl Site {
    /// Declares `jobs` and its delay queue, in which the numbers below `count` wait.
    async fn with_delay_queue(&self, count: u32) {
        let policy = RetryPolicy::fixed(3, Duration::from_hours(1));
        let jobs = Queue::new("jobs").dead_letters().retries(policy);
        self.mq.declare_queue(&jobs).await.expect("the queues");
        self.send_numbers(DELAY_QUEUE, count).await;
    }

    async fn send_numbers(&self, queue: &str, count: u32) {
        let numbers = Vec::from_iter(0..count);
        self.mq.publisher::<u32>("", queue).send_all(&numbers).await.expect("sent");
    }

    /// Runs the CLI without blocking this test's consumers.
    async fn run(&self, line: &str) -> Ended {
        let mut command = self.command(line);
        tokio::task::spawn_blocking(move || command.ended()).await.expect("a thread")
    }

    /// Removes a queue's messages, and returns their bodies.
    async fn take_all(&self, queue: &str) -> Vec<u32> {
        let taken = self.run(&format!("consume {queue} --prefetch 256 --json")).await.done();
        serde_json::from_value(column(&taken.objects(), "body")).expect("numbers")
    }
}
