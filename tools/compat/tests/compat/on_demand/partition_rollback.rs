//! The previous release and this one consume the same partitions, as the changelog describes.

use std::{env, mem};

use anyhow::{Context as _, Result, ensure};
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, Signal};

use crate::fleet::Fleet;

#[tokio::test]
#[ignore = "needs the previous release; run scripts/check-rollback"]
async fn rolling_upgrade_and_rollback_handle_each_message_once_in_order() -> Result<()> {
    let previous = env::var_os("ACEMQ_PREVIOUS").context("run scripts/check-rollback")?;
    let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let mut fleet = Fleet::new(broker.url()).await?;
    let current = mem::replace(&mut fleet.program, previous.clone().into());
    fleet.start(3).await?;
    // On RabbitMQ 4.3, this deploy leaves dead consumers.
    fleet.deploy_in_outage(Signal::TERM).await?;

    fleet.program = current;
    if testkit::is_rabbitmq_4_3(&broker.url()).await {
        // Every partition may have stopped, so this cannot wait for work.
        fleet.deploy(Signal::TERM, 0).await?;
        broker.ctl_as_documented(include_str!("../../../../../CHANGELOG.md"), "eval").await;
    } else {
        fleet.deploy(Signal::TERM, 10).await?;
    }
    fleet.until_shares(&[2, 3, 3]).await?;

    for _ in 0..3 {
        fleet.stop_oldest(Signal::TERM).await?;
    }
    fleet.program = previous.into();
    fleet.start(3).await?;
    ensure!(fleet.finish().await?.duplicates == 0);
    Ok(())
}
