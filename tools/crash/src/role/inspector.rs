//! Two subscriptions in one process: one that hangs and crashes, and one behind a circuit breaker.

use std::time::Duration;

use acemq::{Message, RetryPolicy, consume::Router};
use anyhow::Result;

use super::Worker;
use crate::{
    events::OrderPlaced,
    shop::{Effect, RETRY_AFTER, Shop, order_kind::OrderKind, retry_policy, routes},
};

const HANDLER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let inspection = mq
                .subscribe(routes::INSPECTION, Router::with_state(shop.clone()).on_event(inspect))
                .concurrency(4)
                .retry(retry_policy())
                .handler_timeout(HANDLER_TIMEOUT);
            // Without retries, only the breaker keeps a database outage from dead-lettering orders.
            let dispatching = mq
                .subscribe(routes::DISPATCH, Router::with_state(shop.clone()).on_event(dispatch))
                .retry(RetryPolicy::none())
                .consumer(|consumer| consumer.circuit_breaker(1, RETRY_AFTER));
            Ok((inspection.await?, dispatching.await?))
        })
        .await
}

async fn inspect(shop: Shop, placed: Message<OrderPlaced>) -> Result<()> {
    let order = &placed.payload().order;
    match OrderKind::of(order) {
        OrderKind::Lethal => std::process::abort(),
        OrderKind::Flaky if placed.attempt() == 1 => std::future::pending().await,
        _ => Ok(shop.record(&shop.pool, order, Effect::Inspected, 0).await?),
    }
}

async fn dispatch(shop: Shop, placed: Message<OrderPlaced>) -> Result<()> {
    Ok(shop.record(&shop.pool, &placed.payload().order, Effect::Dispatched, 0).await?)
}
