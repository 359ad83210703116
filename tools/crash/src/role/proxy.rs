//! Forwards messages with the raw client. It shuffles them and duplicates some, but loses none.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::StreamExt as _;
use lapin::{
    Channel, Confirmation, Connection, ConnectionProperties, Consumer,
    message::Delivery,
    options::{
        BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions,
        ConfirmSelectOptions,
    },
    types::FieldTable,
};
use tokio::time::{Instant, timeout, timeout_at};

use super::{RECONNECT_DELAY, Worker};
use crate::{events::INTERCEPTED, ledger::Event, shop::routes::PROXY};

/// Deliveries within this window are shuffled.
const WINDOW: Duration = Duration::from_millis(500);
const PREFETCH: u16 = 100;
const DUPLICATE_ONE_IN: u8 = 4;
/// The timeout of a broker operation, after which the next node is tried.
const BROKER_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn run(mut worker: Worker) -> Result<()> {
    for node in worker.broker.clone().split(',').cycle() {
        if let Err(error) = session(node, &mut worker).await {
            eprintln!("{error:#}");
        }
        if !worker.sleep_unless_stopping(RECONNECT_DELAY).await {
            break;
        }
    }
    Ok(())
}

async fn session(node: &str, worker: &mut Worker) -> Result<()> {
    let connection =
        timeout(BROKER_TIMEOUT, Connection::connect(node, ConnectionProperties::default()))
            .await??;
    let passing = async {
        let (channel, mut deliveries) = timeout(BROKER_TIMEOUT, subscribe(&connection)).await??;
        while !worker.stop.is_cancelled() {
            ensure!(channel.status().connected(), "the channel is closed");
            let (end, mut window) = (Instant::now() + WINDOW, Vec::new());
            while let Ok(delivery) = timeout_at(end, deliveries.next()).await {
                window.push(delivery.context("the consumer was cancelled")??);
            }
            timeout(BROKER_TIMEOUT, forward(&window, &channel, worker)).await??;
        }
        Ok(())
    };
    let passed = passing.await;
    // Requeues unacknowledged deliveries. A lost connection has already done so.
    let _ = timeout(BROKER_TIMEOUT, connection.close(200, "OK".into())).await;
    passed
}

async fn subscribe(connection: &Connection) -> Result<(Channel, Consumer)> {
    let channel = connection.create_channel().await?;
    channel.confirm_select(ConfirmSelectOptions::default()).await?;
    channel.basic_qos(PREFETCH, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let deliveries =
        channel.basic_consume(PROXY.into(), "".into(), options, FieldTable::default()).await?;
    Ok((channel, deliveries))
}

async fn forward(window: &[Delivery], channel: &Channel, worker: &mut Worker) -> Result<()> {
    let Some(last) = window.last() else { return Ok(()) };
    let doubled: Vec<&Delivery> =
        window.iter().filter(|_| worker.random.u8(..DUPLICATE_ONE_IN) == 0).collect();
    let mut copies: Vec<&Delivery> = window.iter().chain(doubled.iter().copied()).collect();
    worker.random.shuffle(&mut copies);
    let options = BasicPublishOptions { mandatory: true, ..BasicPublishOptions::default() };
    let mut confirms = Vec::new();
    for copy in &copies {
        let (key, properties) = (copy.routing_key.clone(), copy.properties.clone());
        confirms.push(
            channel.basic_publish(INTERCEPTED.into(), key, options, &copy.data, properties).await?,
        );
    }
    for confirm in confirms {
        ensure!(confirm.await? == Confirmation::Ack(None), "the broker did not take a copy");
    }
    let delayed = copies.windows(2).filter(|pair| pair[0].delivery_tag > pair[1].delivery_tag);
    worker.ledger.record(Event::Delayed, delayed.filter_map(|pair| id(pair[1])));
    worker.ledger.record(Event::Doubled, doubled.into_iter().filter_map(id));
    last.ack(BasicAckOptions { multiple: true }).await?;
    Ok(())
}

fn id(delivery: &Delivery) -> Option<&str> {
    Some(delivery.properties.message_id().as_ref()?.as_str())
}
