//! A broker that takes a few messages a second, so that they wait longer than the confirm timeout.

mod copies;
mod relays;

use acemq::{Client, Queue};
use testkit::{BrokerVersion, Proxy, VirtualHost};

use crate::line::line;

/// How long a backlog takes to pass.
const BACKLOG_SECONDS: u32 = 14;

/// A virtual host with the queue `orders`, behind a proxy.
struct SlowBroker {
    proxy: Proxy,
    /// The URL of the proxy.
    url: String,
    /// A client that bypasses the proxy.
    direct: Client,
}

impl SlowBroker {
    async fn start(version: BrokerVersion) -> Self {
        let host = VirtualHost::create(version).await;
        let (proxy, url) = line(&host.url()).await;
        let direct = acemq::connect(host.url()).await.unwrap();
        direct.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
        Self { proxy, url, direct }
    }

    async fn client(&self) -> Client {
        acemq::connect(&*self.url).await.unwrap()
    }

    async fn depth(&self, queue: &str) -> u64 {
        self.direct.inspect_queue(queue).await.unwrap().unwrap().messages
    }

    /// Lifts the limit and closes the clients. Returns the number of all messages that they sent.
    async fn publishes_of(&self, clients: &[Client]) -> usize {
        self.proxy.limit_publishes(0);
        for client in clients {
            client.close().await.unwrap();
        }
        self.proxy.publishes()
    }
}
