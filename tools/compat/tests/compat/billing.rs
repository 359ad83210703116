//! The shop's billing, which uses the features whose stored data or defaults differ between releases.
//! `scripts/check-rollback` also builds this file against the previous release, so it can use only
//! that API.

use std::{process, time::Duration};

use acemq::{
    Client, Consumer, Event, Message, Queue, codec::Avro, consume::Router,
    idempotency::IdempotencyStore as _,
};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresSchemaRegistry, PostgresTx};
use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use sqlx::{PgPool, query};

use crate::{card::CardCharged, service};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Payment {
    Accepted,
    /// The order is dead-lettered.
    Declined,
    /// The order waits in a delay queue, and returns.
    Postponed,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OrderPlaced {
    pub(crate) order: i32,
    pub(crate) payment: Payment,
}

impl Event for OrderPlaced {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

#[derive(Serialize, Deserialize)]
struct Invoiced {
    order: i32,
    release: String,
}

impl Event for Invoiced {
    const EXCHANGE: &str = "billing";
    const TYPE: &str = "order.invoiced";
    const CUSTOM_CODEC: bool = true;
}

/// Each process has its own text, so both releases assign schema ids and read each other's.
fn schema() -> String {
    let fields = r#"[{"name":"order","type":"int"},{"name":"release","type":"string"}]"#;
    format!(r#"{{"type":"record","name":"Invoiced","doc":"{}","fields":{fields}}}"#, process::id())
}

#[derive(Clone)]
struct Billing {
    mq: Client,
    outbox: PostgresOutbox,
    release: String,
}

impl Billing {
    /// `sender` is the release that has published the message, if a replica has.
    async fn note(&self, tx: &mut PostgresTx, what: &str, order: i32, sender: &str) -> Result<()> {
        let effect = query("INSERT INTO effects VALUES ($1, $2, $3, $4)").bind(what).bind(order);
        effect.bind(sender).bind(&self.release).execute(&mut **tx).await?;
        Ok(())
    }
}

async fn charge(shop: Billing, placed: Message<OrderPlaced>, tx: &mut PostgresTx) -> Result<()> {
    let OrderPlaced { order, payment } = *placed.payload();
    let Billing { mq, outbox, release } = &shop;
    ensure!(payment != Payment::Declined, acemq::fatal(release.clone()));
    let postponed_by = placed.header("postponed-by").and_then(|release| release.as_str());
    if let Some(sender) = postponed_by {
        shop.note(tx, "returned", order, sender).await?;
    } else if payment != Payment::Accepted {
        let copy = mq.forward("", "billing.wait", &placed).header("postponed-by", &**release);
        acemq::outside_transaction(copy).await?;
        return Ok(());
    }
    outbox.add(tx, &mq.record(&CardCharged { order, release: release.clone() }).await?).await?;
    outbox.add(tx, &mq.record(&Invoiced { order, release: release.clone() }).await?).await?;
    shop.note(tx, "charged", order, "").await
}

async fn give_up(shop: Billing, placed: Message<OrderPlaced>, tx: &mut PostgresTx) -> Result<()> {
    let sender = placed.envelope().error().and_then(|reason| reason.rsplit(' ').next());
    shop.note(tx, "declined", placed.payload().order, sender.unwrap_or_default()).await
}

async fn book(shop: Billing, card: Message<CardCharged>, tx: &mut PostgresTx) -> Result<()> {
    let is_encrypted = card.content_type() == Some("application/vnd.acemq.encrypted");
    ensure!(is_encrypted, acemq::fatal("the event is plaintext"));
    shop.note(tx, "booked", card.payload().order, &card.payload().release).await
}

async fn file(shop: Billing, invoice: Message<Invoiced>, tx: &mut PostgresTx) -> Result<()> {
    shop.note(tx, "filed", invoice.payload().order, &invoice.payload().release).await
}

/// Handles the messages of a plain client, which have no id.
async fn import(shop: Billing, order: Message<i32>, tx: &mut PostgresTx) -> Result<()> {
    shop.note(tx, order.queue(), *order.payload(), "").await
}

/// Purges the inbox, and subscribes.
pub(crate) async fn start(
    url: &str,
    pool: &PgPool,
    release: String,
) -> Result<(Client, [Consumer; 4])> {
    let avro = Avro::registered(&schema(), PostgresSchemaRegistry::new(pool.clone()))?;
    let connect = acemq::connect(url).event_codec::<CardCharged>(service::encrypted()?);
    let mq = connect.event_codec::<Invoiced>(avro).await?;
    let wait = Queue::new("billing.wait")
        .message_ttl(Duration::from_millis(10))
        .dead_letter_exchange("")
        .dead_letter_routing_key("billing");
    mq.declare_queue(&wait).await?;
    let inbox = || PostgresIdempotency::new(pool.clone());
    inbox().purge_expired().await?;

    let shop = Billing { mq: mq.clone(), outbox: PostgresOutbox::new(pool.clone()), release };
    let router = || Router::with_state(shop.clone());
    let ledger = mq.subscribe("ledger", router().on_event(book).on_event(file));
    let billing = mq.subscribe("billing", router().on_event(charge));
    let billing = billing.on_dead_letter(router().on_event(give_up));
    let imports = |queue| mq.subscribe(queue, router().on(queue, import));
    let keyed = imports("keyed-imports").consumer(|consumer| {
        consumer.idempotency_key(|order| String::from_utf8_lossy(order.body()).into_owned())
    });
    let consumers = [
        ledger.in_transaction(inbox()).await?,
        billing.in_transaction(inbox()).await?,
        keyed.in_transaction(inbox()).await?,
        imports("imports").in_transaction(inbox()).await?,
    ];
    Ok((mq, consumers))
}
