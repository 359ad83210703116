//! A pipeline whose first step forwards every duplicate and whose second is idempotent.

use std::sync::Arc;

use acemq::{HandlerError, Message, SharedIdempotencyStore};
use anyhow::Result;

use super::{Order, Worker, consumer::recording};
use crate::{
    ledger::{Event, Ledger},
    shop::{
        Effect, Shop,
        order_kind::{OrderKind, POISON},
        retry_policy, routes,
    },
};

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    let store = recording(SharedIdempotencyStore::new(shop.idempotency.clone()), &worker);
    worker
        .serve(async |mq| {
            let (picking, shipping, ledger) =
                (shop.clone(), shop.clone(), Arc::clone(&worker.ledger));
            mq.pipeline::<Order>(routes::PIPELINE)
                .step("pick", move |order| pick(picking.clone(), order))
                .concurrency(2)
                .retry(retry_policy())
                .last("ship", move |order| ship(shipping.clone(), Arc::clone(&ledger), order))
                .concurrency(2)
                .retry(retry_policy())
                .idempotent(store.clone())
                .start()
                .await
        })
        .await
}

async fn pick(shop: Shop, message: Message<Order>) -> Result<Option<Order>, HandlerError> {
    let order = &message.payload().order;
    match OrderKind::of(order) {
        OrderKind::Unpickable => return Err(HandlerError::fatal(POISON)),
        OrderKind::Flaky if message.attempt() == 1 => {
            return Err(HandlerError::transient("not yet"));
        }
        _ => shop.record(&shop.pool, order, Effect::Picked, 0).await?,
    }
    Ok(Some(message.into_payload()))
}

async fn ship(
    shop: Shop,
    ledger: Arc<Ledger>,
    message: Message<Order>,
) -> Result<(), HandlerError> {
    let order = &message.payload().order;
    ledger.record(Event::Handling, [order]);
    let shipped = shop.record(&shop.pool, order, Effect::Shipped, 0).await;
    ledger.record(if shipped.is_ok() { Event::Handled } else { Event::HandlerFailed }, [order]);
    Ok(shipped?)
}
