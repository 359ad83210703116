//! A saga worker, the subscription that passes events to the sagas, and a simulated bank.

use std::time::Duration;

use acemq::{
    Client, Message,
    consume::Router,
    saga::{CancelOutcome, NotifyOutcome},
};
use acemq_sql::PostgresTx;
use anyhow::{Result, bail};

use super::Worker;
use crate::shop::{
    Effect, IN_TIME, Shop, TOO_LATE,
    events::{Approved, Authorize, Authorized, CancellationRequested, Declined, Reviewed, Void},
    order_kind::OrderKind,
    payment::{self, APPROVAL, AUTHORIZE, Payment, REVIEW},
    retry_policy, routes,
};

const POLL: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct Payer {
    shop: Shop,
    mq: Client,
    payment: Payment,
}

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let payment = payment::saga(&shop, mq)?;
            let payer = Payer { shop: shop.clone(), mq: mq.clone(), payment: payment.clone() };
            let router = Router::with_state(payer.clone())
                .on_event(authorized)
                .on_event(declined)
                .on_event(approved)
                .on_event(reviewed)
                .on_event(cancel);
            let events =
                mq.subscribe(routes::PAYMENTS, router).concurrency(2).retry(retry_policy());
            let events = events.in_transaction(worker.inbox(&shop)).await?;
            let router = Router::with_state(payer).on_event(authorize).on_event(void);
            let bank =
                mq.subscribe(routes::BANK, router).concurrency(2).retry(retry_policy()).await?;
            Ok((events, bank, payment.worker().concurrency(4).poll(POLL).owned_by(mq).start()))
        })
        .await
}

/// The bank answers every copy of a command with a new message, which no inbox can drop.
async fn authorize(Payer { shop, mq, .. }: Payer, command: Message<Authorize>) -> Result<()> {
    let Authorize(order) = command.payload();
    if OrderKind::of(order) == OrderKind::Declined {
        mq.send(&Declined(order.clone())).caused_by(command.envelope()).await?;
    } else {
        shop.record(&shop.pool, order, Effect::Authorized, 0).await?;
        mq.send(&Authorized(order.clone())).caused_by(command.envelope()).await?;
    }
    Ok(())
}

async fn void(Payer { shop, .. }: Payer, command: Message<Void>) -> Result<()> {
    Ok(shop.record(&shop.pool, &command.payload().0, Effect::Voided, 0).await?)
}

async fn authorized(payer: Payer, reply: Message<Authorized>, tx: &mut PostgresTx) -> Result<()> {
    Ok(payer.payment.route_reply(tx, reply.envelope(), AUTHORIZE, Ok(())).await?)
}

async fn declined(payer: Payer, reply: Message<Declined>, tx: &mut PostgresTx) -> Result<()> {
    let refusal = Err::<(), _>("declined");
    Ok(payer.payment.route_reply(tx, reply.envelope(), AUTHORIZE, refusal).await?)
}

async fn approved(payer: Payer, event: Message<Approved>, tx: &mut PostgresTx) -> Result<()> {
    notify(payer, &event.payload().0, APPROVAL, Effect::Approved, tx).await
}

async fn reviewed(payer: Payer, event: Message<Reviewed>, tx: &mut PostgresTx) -> Result<()> {
    notify(payer, &event.payload().0, REVIEW, Effect::Reviewed, tx).await
}

/// The row follows the call, because it records the outcome. An insert cannot deadlock with a step.
async fn notify(
    Payer { shop, payment, .. }: Payer,
    order: &str,
    step: &str,
    effect: Effect,
    tx: &mut PostgresTx,
) -> Result<()> {
    let outcome = match payment.notify(tx, order, step).await? {
        NotifyOutcome::InTime => IN_TIME,
        NotifyOutcome::TooLate => TOO_LATE,
        // The event committed with its saga, and the inbox drops its copies.
        other => bail!(acemq::fatal(format!("notify returned {other:?}"))),
    };
    Ok(shop.record(&mut **tx, order, effect, outcome).await?)
}

async fn cancel(
    Payer { shop, payment, .. }: Payer,
    request: Message<CancellationRequested>,
    tx: &mut PostgresTx,
) -> Result<()> {
    let CancellationRequested(order) = request.payload();
    // While the pivot is in doubt, this fails and the request is retried.
    let outcome = match payment.cancel(tx, order, "the customer asked").await? {
        CancelOutcome::Accepted => IN_TIME,
        CancelOutcome::AlreadyCompleted => TOO_LATE,
        // Nothing else fails the saga of an order that is cancelled.
        other => bail!(acemq::fatal(format!("cancel returned {other:?}"))),
    };
    Ok(shop.record(&mut **tx, order, Effect::Cancelled, outcome).await?)
}
