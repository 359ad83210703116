//! Starting a consumer whose handler is a router.

use std::sync::Arc;

use super::{
    Router,
    call::Call,
    route::{InTransaction, Kind, Output, Plain},
};
use crate::{
    consume::build::{Batches, ConsumerBuilder, StartConsumer},
    error::HandlerError,
    handler::{
        Ack, BatchTransactionalStore, BorrowingHandler, Message, SharedTransactionalStore,
        TransactionalStore,
    },
    itinerary::Itinerary,
};

impl<C: Send + Sync + 'static> Router<(), Plain, C> {
    pub(crate) fn start(self, consumer: ConsumerBuilder<()>) -> StartConsumer {
        self.attach(consumer, false).start(|message| call_one(message, ()))
    }

    pub(crate) fn start_batches(
        self,
        consumer: ConsumerBuilder<()>,
        batches: Batches,
    ) -> StartConsumer {
        self.attach(consumer, true).batch(batches.size, batches.wait).start(call_each)
    }
}

impl<X: Send + 'static, C: Send + Sync + 'static> Router<(), InTransaction<X>, C> {
    pub(crate) fn start_in(
        self,
        consumer: ConsumerBuilder<()>,
        store: &Arc<impl TransactionalStore<Transaction = X>>,
    ) -> StartConsumer {
        self.attach(consumer, false).start_borrowing(Arc::clone(store), one_in_transaction())
    }

    pub(crate) fn start_sharing(
        self,
        consumer: ConsumerBuilder<()>,
        store: &Arc<impl SharedTransactionalStore<Transaction = X>>,
    ) -> StartConsumer {
        self.attach(consumer, false).start_sharing(Arc::clone(store), one_in_transaction())
    }

    pub(crate) fn start_batches_in(
        self,
        consumer: ConsumerBuilder<()>,
        batches: Batches,
        store: &Arc<impl BatchTransactionalStore<Transaction = X>>,
    ) -> StartConsumer {
        let many = BorrowingHandler::new(|batch: Message<Vec<_>>, transaction| {
            Box::pin(call_each_in_transaction(batch.into_payload(), transaction))
        });
        let consumer = self.attach(consumer, true);
        consumer.start_borrowing_batches(batches, Arc::clone(store), one_in_transaction(), many)
    }
}

fn one_in_transaction<X: Send + 'static>() -> BorrowingHandler<Call<InTransaction<X>>, X> {
    BorrowingHandler::new(|message, transaction| call_one::<InTransaction<X>>(message, transaction))
}

/// Calls each handler once, with all its messages.
async fn call_each(mut batch: Vec<Message<Call<Plain>>>) -> Result<Ack, HandlerError> {
    batch.iter().for_each(warn_about_routing_slip);
    while !batch.is_empty() {
        let ack = call(batch.remove(0), &mut batch, ()).await?;
        if !ack.is_accept() {
            return Ok(ack);
        }
    }
    Ok(Ack::accept())
}

async fn call_each_in_transaction<X: 'static>(
    mut batch: Vec<Message<Call<InTransaction<X>>>>,
    transaction: &mut X,
) -> Result<(), HandlerError> {
    batch.iter().for_each(warn_about_routing_slip);
    while !batch.is_empty() {
        call(batch.remove(0), &mut batch, &mut *transaction).await?;
    }
    Ok(())
}

fn call_one<'a, K: Kind>(
    message: Message<Call<K>>,
    transaction: K::Transaction<'a>,
) -> Output<'a, K> {
    warn_about_routing_slip(&message);
    call(message, &mut Vec::new(), transaction)
}

fn call<'a, K: Kind>(
    message: Message<Call<K>>,
    others: &mut Vec<Message<Call<K>>>,
    transaction: K::Transaction<'a>,
) -> Output<'a, K> {
    let metadata = Message::new((), message.received());
    message.into_payload().call(metadata, others, transaction)
}

/// A handler of a router ends the message's routing slip, which must not go unnoticed if stops remain.
fn warn_about_routing_slip<T>(message: &Message<T>) {
    if let Ok(Some(slip)) = Itinerary::of(message.envelope())
        && let Some(next) = slip.steps().get(1)
    {
        tracing::warn!(
            queue = message.queue(),
            message_id = message.id(),
            next = ?next.to_string(),
            "a subscription does not forward to the next stop of a routing slip; make it the final \
             stop, or a pipeline step"
        );
    }
}
