//! Runs services with the broker permissions of the production checklist.

use std::time::Duration;

use acemq::{Client, Event, Message, consume::Router, fatal};
use anyhow::{Context as _, ensure};
use testkit::{BrokerVersion, VirtualHost, eventually};

use crate::DEADLINE;

const CHECKLIST: &str = include_str!("../../../../docs/how-to/provisioned.md");
const MESSAGES: u64 = 10;
const DELAY: Duration = Duration::from_secs(1);

#[derive(serde::Serialize, serde::Deserialize)]
struct PaymentDue(u64);

impl Event for PaymentDue {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "payment.due";
}

#[derive(serde::Serialize, serde::Deserialize)]
struct PickupDue(u64);

impl Event for PickupDue {
    const EXCHANGE: &str = "parcels";
    const TYPE: &str = "pickup.due";
}

/// The checklist's pattern that follows `lead`.
fn documented(lead: &str) -> anyhow::Result<String> {
    let (_, rest) = CHECKLIST.split_once(lead).with_context(|| format!("no {lead:?} found"))?;
    let (pattern, _) = rest.split_once('`').context("the pattern does not end")?;
    // A table's cell has to escape the bar.
    Ok(pattern.replace("\\|", "|"))
}

/// Connects as a service that owns `queue` and `exchange`, and may write to `destinations`.
async fn connect(
    host: &VirtualHost,
    queue: &str,
    exchange: &str,
    destinations: &[&str],
) -> anyhow::Result<Client> {
    let scheduler = documented("#the-scheduler), add `")?;
    let pattern = |permission: &str, exchanges: &str| {
        let own = documented(&format!("| {permission} | `"))?.replace("billing", queue);
        anyhow::Ok(own.replace("orders", &format!("{exchanges}|{scheduler}")))
    };
    let configure = pattern("Configure", exchange)?;
    let write = pattern("Write", &destinations.join("|"))?;
    let read = pattern("Read", exchange)?;

    let user = host.node().add_user().await;
    host.ctl(&["set_permissions", &user, &configure, &write, &read]).await;
    Ok(acemq::connect(host.url().replace("guest:guest", &format!("{user}:secret"))).await?)
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn schedulers_in_two_services_deliver_without_refusals_on_rabbitmq_4() -> anyhow::Result<()> {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let billing = connect(&host, "billing", "orders", &["orders", "parcels"]).await?;
    let shipping = connect(&host, "shipping", "parcels", &["parcels"]).await?;
    let payments = billing.scheduler().await?;
    let pickups = shipping.scheduler().moves(false).await?;

    let charge = async |_: Message<PaymentDue>| anyhow::Ok(());
    let collect = async |_: Message<PickupDue>| anyhow::Ok(());
    let consumers = [
        billing.subscribe("billing", Router::new().on_event(charge)).await?,
        shipping.subscribe("shipping", Router::new().on_event(collect)).await?,
    ];

    // If the services took turns, round-robin delivery could give each scheduler its own messages.
    for id in 0..MESSAGES {
        payments.after(DELAY, PaymentDue::EXCHANGE, PaymentDue::TYPE, &PaymentDue(id)).await?;
    }
    for id in 0..MESSAGES {
        pickups.after(DELAY, PickupDue::EXCHANGE, PickupDue::TYPE, &PickupDue(id)).await?;
    }

    let refusals = || payments.counters().undelivered + pickups.counters().undelivered;
    let handled = || consumers.each_ref().map(|consumer| consumer.counters().acknowledged);
    let is_decided = async || refusals() > 0 || handled() == [MESSAGES; 2];
    eventually("all are handled, or one is refused", DEADLINE, is_decided).await;
    ensure!(refusals() == 0, "the broker refused a scheduler's delivery");

    billing.close().await?;
    Ok(shipping.close().await?)
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn on_dead_letter_retries_and_dead_letters_without_refusals_on_rabbitmq_4()
-> anyhow::Result<()> {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let billing = connect(&host, "billing", "orders", &["orders"]).await?;
    let charge = async |_: Message<PaymentDue>| anyhow::Result::<()>::Err(fatal("declined").into());
    let give_up = async |due: Message<PaymentDue>| match due.attempt() {
        1 => anyhow::Result::<()>::Err(anyhow::anyhow!("the database is unavailable")),
        _ => Err(fatal("the order is gone").into()),
    };
    let subscription = billing.subscribe("billing", Router::new().on_event(charge));
    let _consumer = subscription.on_dead_letter(Router::new().on_event(give_up)).await?;

    billing.send(&PaymentDue(1)).await?;
    for queue in ["billing.dlq", "billing.failures.dlq"] {
        eventually(&format!("{queue} has the message"), DEADLINE, async || {
            matches!(billing.inspect_queue(queue).await, Ok(Some(found)) if found.messages == 1)
        })
        .await;
    }
    Ok(billing.close().await?)
}
