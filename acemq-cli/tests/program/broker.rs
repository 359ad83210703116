//! The brokers that the CLI connects to.

use std::{process::Command, sync::Arc, time::Duration};

use acemq::{Client, Queue};

use crate::support::acemq;

const PATIENCE: Duration = Duration::from_secs(20);

/// A broker and a unique queue on it.
pub(crate) struct Broker {
    url: String,
    pub(crate) mq: Client,
    pub(crate) queue: String,
}

/// Runs a test on every RabbitMQ. The queue's name is the prefix plus 33 characters.
pub(crate) async fn on_every_broker(prefix: &str, test: impl AsyncFn(Arc<Broker>)) {
    for (name, url) in testkit::brokers() {
        eprintln!("on {name}");
        let mq = acemq::connect(&*url).await.expect(name);
        let queue = testkit::unique(prefix);
        mq.declare_queue(&Queue::new(&*queue)).await.expect("a queue");
        let broker = Arc::new(Broker { url, mq, queue });
        test(Arc::clone(&broker)).await;
        broker.mq.delete_queue(&broker.queue).await.expect("the queue deleted");
        broker.mq.close().await.expect("closed");
    }
}

impl Broker {
    /// The CLI, with this broker's URL in its environment.
    pub(crate) fn acemq<const N: usize>(&self, arguments: [&str; N]) -> Command {
        let mut command = acemq(arguments);
        command.env("ACEMQ_URL", &self.url);
        command
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// How many messages are ready.
    pub(crate) async fn ready(&self) -> u64 {
        let queue = self.mq.inspect_queue(&self.queue).await.expect("the queue");
        queue.expect("the queue is there").messages
    }

    pub(crate) async fn becomes_ready(&self, count: u64) {
        testkit::eventually("the queue has as many messages", PATIENCE, async || {
            self.ready().await == count
        })
        .await;
    }
}
