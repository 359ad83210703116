//! The business logic. Each function's writes and events commit in one transaction.

use std::time::{Duration, UNIX_EPOCH};

use acemq::{Client, Envelope, Message};
use acemq_sql::{HandlerTransaction, SqlOutbox};
use anyhow::{Result, ensure};
use sqlx::Pool;

use super::Db;
use crate::events::{
    OrderCancelled, OrderPacked, OrderPaid, OrderPlaced, OrderShipped, PaymentOverdue, ReportDue,
};

type Tx = HandlerTransaction<Db>;

/// A payment and its timeout race for this update, and only the first changes the row.
const DECIDE_PAYMENT: &str =
    "UPDATE payments SET status = $2 WHERE order_id = $1 AND status = 'due'";

/// After a crash, packing and the handler of its dead letter race for this insert.
const DECIDE_PARCEL: &str = "INSERT INTO parcels VALUES ($1, $2) ON CONFLICT DO NOTHING";

/// Locks the order's row, and returns true only for the event that completes the pair.
const NOTE_PROGRESS: &str = "
    INSERT INTO progress (order_id, paid, packed) VALUES ($1, $2, $3)
    ON CONFLICT (order_id) DO UPDATE SET paid = progress.paid OR $2, packed = progress.packed OR $3
    WHERE NOT (progress.paid AND progress.packed)
    RETURNING paid AND packed";

/// The state that requests and handlers share.
#[derive(Clone)]
pub(super) struct Shop {
    pub(super) mq: Client,
    pub(super) pool: Pool<Db>,
    pub(super) outbox: SqlOutbox<Db>,
    pub(super) pay_within: Duration,
}

/// Saves an order and starts its payment timeout.
pub(super) async fn place(shop: &Shop, order: &OrderPlaced) -> Result<()> {
    let id = &order.id;
    let placed = shop.mq.record(order).await?;
    let overdue = PaymentOverdue { id: id.clone() };
    let timeout = shop.mq.record(&overdue).after(shop.pay_within).await?;

    // On an early return or a client disconnect, the transaction is dropped and rolls back.
    let mut tx = shop.pool.begin().await?;
    let insert = sqlx::query("INSERT INTO orders (id, item) VALUES ($1, $2)");
    insert.bind(id).bind(&order.item).execute(&mut *tx).await?;
    sqlx::query("INSERT INTO payments VALUES ($1, 'due')").bind(id).execute(&mut *tx).await?;
    shop.outbox.add(&mut tx, &placed).await?;
    shop.outbox.set_timer(&mut tx, &payment_timer(id), &timeout).await?;
    Ok(tx.commit().await?)
}

/// Takes a payment and cancels its timeout. Returns false if no payment is due.
pub(super) async fn pay(shop: &Shop, id: &str) -> Result<bool> {
    let mut tx = shop.pool.begin().await?;
    let decided = sqlx::query(DECIDE_PAYMENT).bind(id).bind("paid").execute(&mut *tx).await?;
    if decided.rows_affected() == 0 {
        return Ok(false);
    }
    let paid = shop.mq.record(&OrderPaid { id: id.to_owned() }).await?;
    shop.outbox.add(&mut tx, &paid).await?;
    // If the timeout is already on its way, its handler finds the order paid.
    shop.outbox.cancel_timer(&mut tx, &payment_timer(id)).await?;
    tx.commit().await?;
    Ok(true)
}

fn payment_timer(order: &str) -> String {
    format!("{order}:unpaid")
}

pub(super) async fn cancel(
    shop: Shop,
    message: Message<PaymentOverdue>,
    tx: &mut Tx,
) -> Result<()> {
    cancel_if_unpaid(&shop, &message.payload().id, message.envelope(), tx).await
}

async fn cancel_if_unpaid(shop: &Shop, id: &str, cause: &Envelope, tx: &mut Tx) -> Result<()> {
    let decided = sqlx::query(DECIDE_PAYMENT).bind(id).bind("cancelled").execute(&mut **tx).await?;
    if decided.rows_affected() == 1 {
        note(tx, id, "cancelled").await?;
        let cancelled = OrderCancelled { id: id.to_owned() };
        let record = shop.mq.record(&cancelled).caused_by(cause).await?;
        shop.outbox.add(tx, &record).await?;
    }
    Ok(())
}

pub(super) async fn pack(shop: Shop, message: Message<OrderPlaced>, tx: &mut Tx) -> Result<()> {
    let OrderPlaced { id, item } = message.payload();
    // Not `Ok`, after which the inbox would skip a replay.
    ensure!(decide_parcel(tx, id, "packed").await?, acemq::fatal("packing has already failed"));
    ensure!(item != "a piano", acemq::fatal("it fits in no parcel"));
    println!("packing {item} for order {id}");
    note(tx, id, "packed").await?;
    let packed = OrderPacked { id: id.clone() };
    let record = shop.mq.record(&packed).caused_by(message.envelope()).await?;
    shop.outbox.add(tx, &record).await?;
    Ok(())
}

/// Gets the dead letters of `pack`. A paid order waits for a refund or a replay.
pub(super) async fn give_up(shop: Shop, message: Message<OrderPlaced>, tx: &mut Tx) -> Result<()> {
    let id = &message.payload().id;
    if decide_parcel(tx, id, "failed").await? {
        note(tx, id, "packing failed").await?;
        cancel_if_unpaid(&shop, id, message.envelope(), tx).await?;
    }
    Ok(())
}

async fn decide_parcel(tx: &mut Tx, id: &str, status: &str) -> Result<bool> {
    let decided = sqlx::query(DECIDE_PARCEL).bind(id).bind(status).execute(&mut **tx).await?;
    Ok(decided.rows_affected() == 1)
}

pub(super) async fn paid(shop: Shop, message: Message<OrderPaid>, tx: &mut Tx) -> Result<()> {
    ship_if_ready(&shop, message.map(|order| order.id), Step::Paid, tx).await
}

pub(super) async fn packed(shop: Shop, message: Message<OrderPacked>, tx: &mut Tx) -> Result<()> {
    ship_if_ready(&shop, message.map(|order| order.id), Step::Packed, tx).await
}

#[derive(PartialEq)]
enum Step {
    Paid,
    Packed,
}

/// Joins two events that arrive in either order, possibly at two replicas at once.
async fn ship_if_ready(shop: &Shop, order: Message<String>, step: Step, tx: &mut Tx) -> Result<()> {
    let id = order.payload();
    let is_ready: Option<bool> = sqlx::query_scalar(NOTE_PROGRESS)
        .bind(id)
        .bind(step == Step::Paid)
        .bind(step == Step::Packed)
        .fetch_optional(&mut **tx)
        .await?;
    if is_ready == Some(true) {
        note(tx, id, "shipped").await?;
        let shipped = OrderShipped { id: id.clone() };
        let record = shop.mq.record(&shipped).caused_by(order.envelope()).await?;
        shop.outbox.add(tx, &record).await?;
    }
    Ok(())
}

// The two mail handlers write a row in place of a mail. A call to a mail service would be outside
// the transaction, and could repeat.

pub(super) async fn mail_confirmation(message: Message<OrderPlaced>, tx: &mut Tx) -> Result<()> {
    note(tx, &message.payload().id, "confirmation mailed").await
}

pub(super) async fn mail_cancellation(message: Message<OrderCancelled>, tx: &mut Tx) -> Result<()> {
    note(tx, &message.payload().id, "cancellation mailed").await
}

pub(super) async fn report(message: Message<ReportDue>, tx: &mut Tx) -> Result<()> {
    let due = i64::try_from(message.payload().at.duration_since(UNIX_EPOCH)?.as_secs())?;
    let insert = sqlx::query("INSERT INTO reports SELECT $1, COUNT(*) FROM orders");
    insert.bind(due).execute(&mut **tx).await?;
    Ok(())
}

/// Lists what has happened to an order, alphabetically. `None` if there is no such order.
pub(super) async fn history(shop: &Shop, id: &str) -> Result<Option<Vec<String>>> {
    let select =
        "SELECT step FROM orders LEFT JOIN history ON order_id = id WHERE id = $1 ORDER BY 1";
    let steps: Vec<Option<String>> =
        sqlx::query_scalar(select).bind(id).fetch_all(&shop.pool).await?;
    Ok((!steps.is_empty()).then(|| steps.into_iter().flatten().collect()))
}

async fn note(tx: &mut Tx, id: &str, step: &str) -> Result<()> {
    sqlx::query("INSERT INTO history VALUES ($1, $2)")
        .bind(id)
        .bind(step)
        .execute(&mut **tx)
        .await?;
    Ok(())
}
