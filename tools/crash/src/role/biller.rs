//! A transactional consumer whose charge, saga and outgoing posting commit together.

use std::sync::Arc;

use acemq::{Envelope, HandlerError, Message, OutboxRecord, Partitions};
use anyhow::Result;

use super::{Fused, Order, Worker};
use crate::shop::{
    Effect, Numbered, Shop, Transaction,
    order_kind::{self, OrderKind},
    payment::{self, Payment},
    retry_policy, routes,
};

/// Locks the customer's row, so that postings are added and committed in the order of their
/// numbers.
const NEXT_POSTING: &str = "INSERT INTO customers VALUES ($1, 1) ON CONFLICT (name) \
    DO UPDATE SET postings = customers.postings + 1 RETURNING postings";

pub(super) async fn run(worker: Worker, shop: Shop) -> Result<()> {
    worker
        .serve(async |mq| {
            let biller = Biller {
                shop: shop.clone(),
                payment: payment::saga(&shop, mq, &worker.names)?,
                postings: routes::postings(mq).await?,
            };
            let store = Fused::new(shop.idempotency.clone(), Arc::clone(&worker.fuse));
            mq.consumer::<Order>(routes::BILLING)
                .concurrency(3)
                .retry(retry_policy())
                .start_in_transaction(store, move |message, transaction| {
                    biller.clone().bill(message, transaction)
                })
                .await
        })
        .await
}

#[derive(Clone)]
struct Biller {
    shop: Shop,
    payment: Payment,
    postings: Partitions,
}

impl Biller {
    async fn bill(
        self,
        message: Message<Order>,
        mut transaction: Transaction,
    ) -> Result<Transaction, HandlerError> {
        let order = &message.payload().order;
        let customer = order_kind::customer(order);
        self.shop.record(&mut *transaction, order, Effect::Charged, 0).await?;
        let _begun = self.payment.begin(&mut transaction, order, &()).await?;
        let number: i64 =
            sqlx::query_scalar(NEXT_POSTING).bind(&customer).fetch_one(&mut *transaction).await?;
        let body = serde_json::to_string(&Numbered { order: order.clone(), number })?;
        let posting = self.posting(&customer, order, body)?;
        self.shop.outbox.add(&mut transaction, &posting).await?;
        // Failing last leaves the most work to roll back.
        match OrderKind::of(order) {
            OrderKind::Unbillable => return Err(HandlerError::fatal(order_kind::POISON)),
            OrderKind::Flaky if message.attempt() == 1 => {
                return Err(HandlerError::transient("not yet"));
            }
            OrderKind::Garbled => {
                let garbled =
                    self.posting(&customer, &order_kind::garbled(order), "{".to_owned())?;
                self.shop.outbox.add(&mut transaction, &garbled).await?;
            }
            _ => {}
        }
        Ok(transaction)
    }

    fn posting(&self, customer: &str, id: &str, body: String) -> acemq::Result<OutboxRecord> {
        let queue = self.postings.queue(self.postings.of(customer));
        OutboxRecord::new(
            "",
            queue,
            "application/json",
            body,
            &Envelope::new("posting").with_id(id),
        )
    }
}
