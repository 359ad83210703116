//! Runs the recipes for a queue for each region, and for an audit.

use acemq::testing::MemoryBroker;

mod regions {
    use crate::{acknowledges, holds};

    manual::recipe!("regions");

    pub(super) async fn check(url: &str) -> anyhow::Result<()> {
        let mq = acemq::connect(url).await?;
        let (eu, us) = (serve(&mq, "eu").await?, serve(&mq, "us").await?);
        let billing = mq.subscribe("billing", Router::new().on_event(ship)).await?;
        for region in ["eu", "us", "eu", "mars"] {
            mq.send(&OrderPlaced(1)).header("region", region).await?;
        }
        mq.send(&OrderPlaced(2)).await?;

        for (consumer, count) in [(&billing, 5), (&eu, 2), (&us, 1)] {
            acknowledges(consumer, count).await;
        }
        holds(&mq, "shipping.unassigned", 2).await;
        Ok(mq.close().await?)
    }
}

mod audit {
    use acemq::{ErrorKind, codec::Text};
    use anyhow::ensure;

    use crate::acknowledges;

    manual::recipe!("audit");

    pub(super) async fn check(url: &str) -> anyhow::Result<()> {
        let mq = acemq::connect(url).await?;
        let consumer = audit(&mq).await?;
        // No subscriber has these events, and yet they are routed.
        mq.publisher("orders", "order.placed").send(&1).await?;
        mq.publisher("orders", "order.line.added").codec(Text).send(&"pen".to_owned()).await?;
        let unmatched = mq.publisher("orders", "cart.filled").send(&1).await;
        ensure!(unmatched.is_err_and(|error| error.kind() == ErrorKind::Unroutable));

        acknowledges(&consumer, 2).await;
        Ok(mq.close().await?)
    }
}

#[tokio::test]
async fn regions_get_own_orders_and_unknown_ones_are_kept() -> anyhow::Result<()> {
    regions::check(&MemoryBroker::new().url()).await
}

#[tokio::test]
async fn audit_gets_every_type_and_ends_unroutable() -> anyhow::Result<()> {
    audit::check(&MemoryBroker::new().url()).await
}

mod slow {
    use testkit::{BrokerVersion, VirtualHost};

    #[tokio::test]
    #[ignore = "slow; needs RabbitMQ"]
    async fn routing_recipes_work_on_rabbitmq() -> anyhow::Result<()> {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        super::regions::check(&host.url()).await?;
        super::audit::check(&host.url()).await
    }
}
