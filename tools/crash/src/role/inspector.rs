//! Two consumers in one process: a handler that hangs and crashes, and one behind a circuit breaker.

use std::time::Duration;

use acemq::Message;
use anyhow::Result;

use super::{Order, Worker};
use crate::shop::{Effect, RETRY_AFTER, Shop, order_kind::OrderKind, retry_policy, routes};

const HANDLER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let inspection = mq.consumer(routes::INSPECTION).concurrency(4).retry(retry_policy());
            let inspection = inspection.handler_timeout(HANDLER_TIMEOUT).with_state(shop.clone());
            // Without retries, only the breaker keeps a database outage from dead-lettering orders.
            let dispatch = mq.consumer(routes::DISPATCH).circuit_breaker(1, RETRY_AFTER);
            let dispatch = dispatch.with_state(shop.clone());
            Ok((inspection.start(inspect).await?, dispatch.start(dispatch_order).await?))
        })
        .await
}

async fn inspect(shop: Shop, message: Message<Order>) -> sqlx::Result<()> {
    let order = &message.payload().order;
    match OrderKind::of(order) {
        OrderKind::Lethal => std::process::abort(),
        OrderKind::Flaky if message.attempt() == 1 => std::future::pending().await,
        _ => shop.record(&shop.pool, order, Effect::Inspected, 0).await,
    }
}

async fn dispatch_order(shop: Shop, message: Message<Order>) -> sqlx::Result<()> {
    shop.record(&shop.pool, &message.payload().order, Effect::Dispatched, 0).await
}
