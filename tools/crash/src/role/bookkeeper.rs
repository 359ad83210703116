//! A subscription with partitions: each customer's postings take effect once, and in order.

use acemq::{Message, consume::Router};
use acemq_sql::PostgresTx;
use anyhow::{Result, ensure};

use super::Worker;
use crate::shop::{Effect, Shop, events::Posting, order_kind::OrderKind, routes};

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            mq.subscribe(routes::POSTINGS, Router::with_state(shop.clone()).on_event(post))
                .concurrency(2)
                .partitions(routes::PARTITIONS.len() as u32)
                .in_transaction(worker.inbox(&shop))
                .await
        })
        .await
}

async fn post(shop: Shop, posting: Message<Posting>, tx: &mut PostgresTx) -> Result<()> {
    let Posting { order, number } = posting.payload();
    shop.record(&mut **tx, order, Effect::Posted, *number).await?;
    // The customer's later postings must wait for the retry.
    ensure!(OrderKind::of(order) != OrderKind::Flaky || posting.attempt() > 1, "not yet");
    Ok(())
}
