//! The management API client.

mod logins;
mod planning;
mod reading;
mod routes;

use acemq::management::Management;
use testkit::{BrokerOptions, BrokerVersion, Node, OwnBroker};

async fn own_broker(version: BrokerVersion) -> OwnBroker {
    OwnBroker::start_with(BrokerOptions {
        version,
        plugins: vec!["rabbitmq_management"],
        config: "collect_statistics_interval = 500".to_owned(),
        ..BrokerOptions::default()
    })
    .await
}

fn management(url: &str) -> Management {
    Management::at(url).build().unwrap()
}

/// A client of the same node with other credentials and another virtual host.
fn management_of(node: &Node, login: &str, vhost: &str) -> Management {
    management(&format!("{}/{vhost}", node.management_url().replace("guest:guest", login)))
}

/// Generates tests for RabbitMQ 3.x and 4.x. `$start` takes the version and returns the argument.
macro_rules! on_both_versions {
    ($start:path; $(async fn $name:ident($broker:ident: $kind:ty) $body:block)*) => {$(
        mod $name {
            use super::*;

            async fn behaviour($broker: $kind) $body

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs RabbitMQ"]
            async fn on_rabbitmq_3() {
                let broker = $start(testkit::BrokerVersion::V3).await;
                behaviour(broker).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs RabbitMQ"]
            async fn on_rabbitmq_4() {
                let broker = $start(testkit::BrokerVersion::V4).await;
                behaviour(broker).await;
            }
        }
    )*};
}
pub(crate) use on_both_versions;
