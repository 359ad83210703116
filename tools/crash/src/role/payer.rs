//! A saga worker, and a simulated bank that replies to every copy of a request.

use std::time::Duration;

use acemq::{HandlerError, Message};
use anyhow::Result;

use super::{Order, Worker};
use crate::shop::{
    Shop,
    order_kind::OrderKind,
    payment::{self, AUTHORIZE, Payment},
    retry_policy, routes,
};

const POLL: Duration = Duration::from_millis(500);

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let payment = payment::saga(&shop, mq, &worker.names)?;
            let sagas = payment.worker().concurrency(2).poll(POLL).owned_by(mq);
            let bank = mq.consumer::<Order>(routes::BANK).concurrency(2).retry(retry_policy());
            let bank = bank.start(move |request| reply_to(payment.clone(), request)).await?;
            Ok((bank, sagas.start()))
        })
        .await
}

async fn reply_to(payment: Payment, request: Message<Order>) -> Result<(), HandlerError> {
    let order = &request.payload().order;
    let _outcome = match OrderKind::of(order) {
        OrderKind::Declined => payment.reply_failed(order, AUTHORIZE, "declined").await?,
        _ => payment.reply(order, AUTHORIZE, &()).await?,
    };
    Ok(())
}
