//! A service on H2: it charges each order once, and then ships it once.
//!
//! `SHOP_DATABASE` is the URL of H2's server, and `SHOP_BROKER` that of RabbitMQ. The arguments are
//! the numbers of orders to place at the start.

mod client;

use std::{env, time::Duration};

use acemq::{
    Client, Event, Message, OutboxRelay,
    consume::Router,
    maintenance::Maintenance,
    portable::{PortableInbox, PortableOutbox, Tx},
};
use anyhow::{Context as _, Result};

use self::client::H2;

const WEEK: Duration = Duration::from_secs(7 * 86_400);

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPlaced(i64);

impl Event for OrderPlaced {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPaid(i64);

impl Event for OrderPaid {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.paid";
}

#[derive(Clone)]
struct Shop {
    mq: Client,
    outbox: PortableOutbox<H2>,
}

async fn charge(shop: Shop, placed: Message<OrderPlaced>, tx: &mut Tx<H2>) -> Result<()> {
    let order = placed.payload().0;
    tx.execute("INSERT INTO charges VALUES (?)", &[order.into()]).await?;
    Ok(shop.outbox.add(tx, &shop.mq.record(&OrderPaid(order)).await?).await?)
}

async fn ship(paid: Message<OrderPaid>, tx: &mut Tx<H2>) -> Result<()> {
    let order = paid.payload().0;
    tx.execute("INSERT INTO shipments VALUES (?)", &[order.into()]).await?;
    tracing::info!(order, "shipping");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init();
    let database = client::database(env::var("SHOP_DATABASE").context("set SHOP_DATABASE")?);
    let inbox = PortableInbox::new(database.clone());
    let outbox = PortableOutbox::new(database.clone());
    inbox.create_table_if_absent().await?;
    outbox.create_table_if_absent().await?;
    let mut tx = database.begin().await?;
    for table in ["orders", "charges", "shipments"] {
        tx.execute(&format!("CREATE TABLE IF NOT EXISTS {table} (id BIGINT)"), &[]).await?;
    }
    tx.commit().await?;

    let mq = acemq::connect(env::var("SHOP_BROKER").context("set SHOP_BROKER")?).await?;
    let shipping = Router::new().on_event(ship);
    let billing =
        Router::with_state(Shop { mq: mq.clone(), outbox: outbox.clone() }).on_event(charge);
    let _shipping = mq.subscribe("shipping", shipping).in_transaction(inbox.clone()).await?;
    let _billing = mq.subscribe("billing", billing).in_transaction(inbox.clone()).await?;
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    let _purging =
        Maintenance::builder(&mq).outbox(outbox.clone(), WEEK).idempotency(inbox).start();

    for order in env::args().skip(1) {
        let order: i64 = order.parse().context("an order is a number")?;
        let mut tx = database.begin().await?;
        tx.execute("INSERT INTO orders VALUES (?)", &[order.into()]).await?;
        outbox.add(&mut tx, &mq.record(&OrderPlaced(order)).await?).await?;
        tx.commit().await?;
    }
    Ok(mq.run_until_signal().await?)
}
