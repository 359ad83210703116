//! Starting a consumer whose handler is a router.

use std::{sync::Arc, time::Duration};

use super::{
    Router,
    call::Call,
    route::{InTransaction, Kind, Output, Plain},
};
use crate::{
    consume::{builder::ConsumerBuilder, start::StartConsumer},
    error::HandlerError,
    handler::{
        Ack, BatchTransactionalStore, BorrowingHandler, Message, SharedTransactionalStore,
        TransactionalStore,
    },
    itinerary::Itinerary,
};

/// Each store is [configured](Self::configure_store) already.
impl ConsumerBuilder<()> {
    pub(crate) fn route<C: Send + Sync + 'static>(
        self,
        router: Router<(), Plain, C>,
    ) -> StartConsumer {
        router.attach(self, false).start(|message| call_one(message, ()))
    }

    pub(crate) fn route_in_transaction<D: TransactionalStore, C: Send + Sync + 'static>(
        self,
        store: Arc<D>,
        router: Router<(), InTransaction<D::Transaction>, C>,
    ) -> StartConsumer {
        let builder = router.attach(self, false);
        let (settings, processor) = builder.into_transactional(store, one_in_transaction());
        StartConsumer::new(settings, processor)
    }

    pub(crate) fn route_in_shared_transaction<D: SharedTransactionalStore, C>(
        self,
        store: Arc<D>,
        router: Router<(), InTransaction<D::Transaction>, C>,
    ) -> StartConsumer
    where
        C: Send + Sync + 'static,
    {
        router.attach(self, false).start_in_shared_transaction(store, one_in_transaction())
    }

    pub(crate) fn route_batches<C: Send + Sync + 'static>(
        self,
        (size, wait): (u16, Duration),
        router: Router<(), Plain, C>,
    ) -> StartConsumer {
        router.attach(self, true).batch(size, wait).start(call_each)
    }

    pub(crate) fn route_batches_in_transaction<D: BatchTransactionalStore, C>(
        self,
        (size, wait): (u16, Duration),
        store: Arc<D>,
        router: Router<(), InTransaction<D::Transaction>, C>,
    ) -> StartConsumer
    where
        C: Send + Sync + 'static,
    {
        let many = BorrowingHandler::new(|batch: Message<Vec<_>>, transaction| {
            Box::pin(call_each_in_transaction(batch.into_payload(), transaction))
        });
        let builder = router.attach(self, true).batch(size, wait);
        builder.start_with_handlers(store, one_in_transaction(), many)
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
