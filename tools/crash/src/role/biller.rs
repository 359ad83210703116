//! A transactional subscription whose charge, saga and outgoing events commit together.

use std::time::Duration;

use acemq::{Client, Envelope, Event as _, Message, OutboxRecord, consume::Router};
use acemq_sql::PostgresTx;
use anyhow::{Result, bail};

use super::Worker;
use crate::{
    events::OrderPlaced,
    shop::{
        Effect, Shop,
        events::{Approved, CancellationRequested, Posting, Reviewed},
        order_kind::{self, OrderKind},
        payment::{self, Payment},
        retry_policy, routes,
    },
};

/// Locks the customer's row, so that postings are added and committed in the order of their
/// numbers.
const NEXT_POSTING: &str = "INSERT INTO customers VALUES ($1, 1) ON CONFLICT (name) \
    DO UPDATE SET postings = customers.postings + 1 RETURNING postings";
/// About as long as an undisturbed saga takes, so that a random delay can end at any of its steps.
const SAGA_TIME: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Biller {
    shop: Shop,
    mq: Client,
    payment: Payment,
}

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let payment = payment::saga(&shop, mq)?;
            let biller = Biller { shop: shop.clone(), mq: mq.clone(), payment };
            mq.subscribe(routes::BILLING, Router::with_state(biller).on_event(bill))
                .concurrency(3)
                .retry(retry_policy())
                .in_transaction(worker.inbox(&shop))
                .await
        })
        .await
}

async fn bill(biller: Biller, placed: Message<OrderPlaced>, tx: &mut PostgresTx) -> Result<()> {
    let Biller { shop, mq, payment } = biller;
    let order = &placed.payload().order;
    shop.record(&mut **tx, order, Effect::Charged, 0).await?;
    let _begun = payment.begin(tx, order, &()).await?;
    let next = sqlx::query_scalar(NEXT_POSTING).bind(order_kind::customer(order));
    let posting = Posting { order: order.clone(), number: next.fetch_one(&mut **tx).await? };
    let posting = mq.record(&posting).id(order).caused_by(placed.envelope()).await?;
    shop.outbox.add(tx, &posting).await?;
    shop.outbox.add_all(tx, &decisions(&mq, order).await?).await?;
    // Failing last leaves the most work to roll back.
    match OrderKind::of(order) {
        OrderKind::Unbillable => bail!(acemq::fatal(order_kind::POISON)),
        OrderKind::Flaky if placed.attempt() == 1 => bail!("not yet"),
        OrderKind::Garbled => Ok(shop.outbox.add(tx, &garbled_posting(order)?).await?),
        _ => Ok(()),
    }
}

/// What people decide about the order while its saga runs.
async fn decisions(mq: &Client, order: &str) -> acemq::Result<Vec<OutboxRecord>> {
    let kind = OrderKind::of(order);
    let delay = || SAGA_TIME.mul_f64(fastrand::f64());
    let mut records = Vec::new();
    if kind.is_approved() {
        records.push(mq.record(&Approved(order.to_owned())).after(delay()).await?);
    }
    if kind.is_reviewed() {
        // Around the time at which the review times out.
        let delay = SAGA_TIME / 2 + delay();
        records.push(mq.record(&Reviewed(order.to_owned())).after(delay).await?);
    }
    if kind.is_cancelled() {
        // The pivot comes late, and some regrets must come after it.
        let delay = if kind == OrderKind::Regretted { 2 * delay() } else { delay() };
        records.push(mq.record(&CancellationRequested(order.to_owned())).after(delay).await?);
    }
    Ok(records)
}

fn garbled_posting(order: &str) -> acemq::Result<OutboxRecord> {
    let envelope = Envelope::new(Posting::TYPE)
        .with_id(order_kind::garbled(order))
        .with_ordering_key(order_kind::customer(order))?;
    OutboxRecord::new(Posting::EXCHANGE, Posting::TYPE, "application/json", "{", &envelope)
}
