//! A scheduler, a consumer that schedules a reminder per order, and one that receives them.

use std::sync::Arc;

use acemq::{HandlerError, Message, Scheduler};
use anyhow::Result;

use super::{Fused, Order, Worker};
use crate::{
    ledger::Moment,
    shop::{Effect, Numbered, REMIND_AFTER, Shop, retry_policy, routes},
};

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let scheduler = mq.scheduler().await?;
            let (scheduling, reminding) = (shop.clone(), shop.clone());
            let orders = mq
                .consumer::<Order>(routes::FOLLOW_UP)
                .concurrency(2)
                .retry(retry_policy())
                // A second reminder would hide the loss of the first.
                .idempotent(shop.idempotency.clone())
                .start(move |order| schedule(scheduling.clone(), scheduler.clone(), order))
                .await?;
            let store = Fused::new(shop.idempotency.clone(), Arc::clone(&worker.fuse));
            let remind = move |reminder: Message<Numbered>, transaction| {
                reminding.clone().apply(Effect::Reminded, reminder.into_payload(), transaction)
            };
            let reminders = mq.consumer::<Numbered>(routes::REMINDERS).retry(retry_policy());
            Ok((orders, reminders.start_in_transaction(store, remind).await?))
        })
        .await
}

async fn schedule(
    shop: Shop,
    scheduler: Scheduler,
    message: Message<Order>,
) -> Result<(), HandlerError> {
    let due = Moment::now().later(REMIND_AFTER);
    let reminder = Numbered { order: message.into_payload().order, number: due.0.cast_signed() };
    scheduler.after(REMIND_AFTER, "", routes::REMINDERS, &reminder).id(&*reminder.order).await?;
    Ok(shop.record(&shop.pool, &reminder.order, Effect::Scheduled, 0).await?)
}
