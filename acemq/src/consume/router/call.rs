//! A decoded payload with its handler, whatever their types, and the consumer's handlers that call it.

use std::{any::Any, future::ready, marker::PhantomData, sync::Arc};

use super::route::{InTransaction, Kind, Output, Plain, Route};
use crate::{
    error::{FailedItems, HandlerError},
    handler::{Ack, BorrowingHandler, Message},
    itinerary::Itinerary,
};

pub(super) type Call<K> = Box<dyn Routed<K>>;

pub(crate) trait Routed<K: Kind>: Any + Send {
    /// The [ordering key](crate::Event::ordering_key) in the payload.
    fn ordering_key(&self) -> Option<String>;

    /// Calls the handler. A batch handler also takes its own messages out of `others`.
    fn call<'a>(
        self: Box<Self>,
        message: Message<()>,
        others: &mut Vec<Message<Call<K>>>,
        transaction: K::Transaction<'a>,
    ) -> Output<'a, K>;
}

/// A handler, with what all its calls share.
struct Bound<S, T, H, A> {
    handler: H,
    state: S,
    ordering_key: fn(&T) -> Option<String>,
    signature: PhantomData<fn(A)>,
}

struct Decoded<S, T, H, A> {
    payload: T,
    route: Arc<Bound<S, T, H, A>>,
}

impl<K: Kind, S, T, H, A: 'static> Routed<K> for Decoded<S, T, H, A>
where
    S: Send + Sync + 'static,
    T: Send + 'static,
    H: Route<S, T, K, A>,
{
    fn ordering_key(&self) -> Option<String> {
        (self.route.ordering_key)(&self.payload)
    }

    fn call<'a>(
        self: Box<Self>,
        message: Message<()>,
        others: &mut Vec<Message<Call<K>>>,
        transaction: K::Transaction<'a>,
    ) -> Output<'a, K> {
        let rest = if H::TAKES_BATCHES { self.take_batch(others) } else { Vec::new() };
        let Self { payload, route } = *self;
        route.handler.call(&route.state, message.map(|()| payload), rest, transaction)
    }
}

impl<S: 'static, T: 'static, H: 'static, A: 'static> Decoded<S, T, H, A> {
    /// Takes the messages that have this one's route, in order.
    fn take_batch<K: Kind>(&self, others: &mut Vec<Message<Call<K>>>) -> Vec<Message<T>> {
        let has_same_route = |other: &mut Message<Call<K>>| {
            let other: &dyn Any = &**other.payload();
            other.downcast_ref::<Self>().is_some_and(|other| Arc::ptr_eq(&other.route, &self.route))
        };
        let typed = |other: Message<Call<K>>| {
            let received = other.received();
            let other: Box<dyn Any> = other.into_payload();
            Some(Message::new(other.downcast::<Self>().ok()?.payload, received))
        };
        others.extract_if(.., has_same_route).filter_map(typed).collect()
    }
}

/// A message of a type that the router ignores.
pub(super) struct Ignored;

impl<K: Kind> Routed<K> for Ignored {
    fn ordering_key(&self) -> Option<String> {
        None
    }

    fn call<'a>(
        self: Box<Self>,
        _: Message<()>,
        _: &mut Vec<Message<Call<K>>>,
        _: K::Transaction<'a>,
    ) -> Output<'a, K> {
        Box::pin(ready(Ok(().into())))
    }
}

/// Returns a function that pairs a decoded payload with `handler`.
pub(super) fn to_call<S: Send + Sync + 'static, T: Send + 'static, K: Kind, A: 'static>(
    handler: impl Route<S, T, K, A>,
    state: S,
    ordering_key: fn(&T) -> Option<String>,
) -> impl Fn(T) -> Call<K> + Clone + Send + Sync + 'static {
    let route = Arc::new(Bound { handler, state, ordering_key, signature: PhantomData });
    move |payload| Box::new(Decoded { payload, route: Arc::clone(&route) })
}

pub(crate) fn one(message: Message<Call<Plain>>) -> Output<'static, Plain> {
    warn_about_routing_slip(&message);
    call(message, &mut Vec::new(), ())
}

pub(crate) fn one_in_transaction<X: Send + 'static>() -> BorrowingHandler<Call<InTransaction<X>>, X>
{
    BorrowingHandler::new(|message, transaction| {
        warn_about_routing_slip(&message);
        call::<InTransaction<X>>(message, &mut Vec::new(), transaction)
    })
}

/// Calls each handler once, with all its messages.
pub(crate) async fn each(mut batch: Vec<Message<Call<Plain>>>) -> Result<Ack, HandlerError> {
    batch.iter().for_each(warn_about_routing_slip);
    let mut places = Places::of(&batch);
    let mut failed = FailedItems::default();
    while !batch.is_empty() {
        let result = call(batch.remove(0), &mut batch, ()).await;
        let called = places.take_called(&batch);
        let ack = match result {
            Ok(ack) => ack,
            Err(error) => {
                failed.0.append(&mut in_whole_batch(error, &called)?.0);
                continue;
            }
        };
        if !ack.is_accept() {
            return Ok(ack);
        }
    }
    if failed.0.is_empty() { Ok(Ack::accept()) } else { Err(failed.into_error().into()) }
}

pub(crate) fn each_in_transaction<X: Send + 'static>()
-> BorrowingHandler<Vec<Message<Call<InTransaction<X>>>>, X> {
    BorrowingHandler::new(|batch, transaction| {
        let mut batch: Vec<_> = batch.into_payload();
        Box::pin(async move {
            batch.iter().for_each(warn_about_routing_slip);
            let mut places = Places::of(&batch);
            while !batch.is_empty() {
                let first = batch.remove(0);
                let result = call::<InTransaction<X>>(first, &mut batch, &mut *transaction).await;
                let called = places.take_called(&batch);
                // The transaction is rolled back, so the other handlers need not run.
                if let Err(error) = result {
                    return Err(in_whole_batch(error, &called)?.into_error().into());
                }
            }
            Ok(())
        })
    })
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

/// The index and delivery tag of each message of a batch that no handler has got yet.
struct Places(Vec<(usize, u64)>);

impl Places {
    fn of<T>(batch: &[Message<T>]) -> Self {
        Self(batch.iter().map(|message| message.received().tag).enumerate().collect())
    }

    /// The indexes of the messages that the last handler has taken, leaving `rest`.
    fn take_called<T>(&mut self, rest: &[Message<T>]) -> Vec<usize> {
        let mut rest = rest.iter().map(|message| message.received().tag).peekable();
        let called = self.0.extract_if(.., |(_, tag)| rest.next_if_eq(tag).is_none());
        called.map(|(index, _)| index).collect()
    }
}

/// Converts the indexes that a handler has named among its `called` messages. Any other error fails the batch.
fn in_whole_batch(mut error: HandlerError, called: &[usize]) -> Result<FailedItems, HandlerError> {
    let Some(mut items) = error.items.take() else { return Err(error) };
    items.check(called.len())?;
    items.0.iter_mut().for_each(|(index, _)| *index = called[*index]);
    Ok(items)
}
