//! A decoded payload with its handler, whatever their types.

use std::{future::ready, sync::Arc};

use super::route::{Kind, Output, Route};
use crate::handler::Message;

pub(super) type Call<K> = Box<dyn Routed<K>>;

pub(super) trait Routed<K: Kind>: Send {
    /// The [ordering key](crate::Event::ordering_key) in the payload.
    fn ordering_key(&self) -> Option<String>;

    fn call(
        self: Box<Self>,
        message: Message<()>,
        transaction: K::Transaction,
    ) -> Output<K::Output>;
}

struct Decoded<T, F> {
    payload: T,
    ordering_key: fn(&T) -> Option<String>,
    handler: F,
}

impl<K: Kind, T: Send, F> Routed<K> for Decoded<T, F>
where
    F: FnOnce(Message<T>, K::Transaction) -> Output<K::Output> + Send,
{
    fn ordering_key(&self) -> Option<String> {
        (self.ordering_key)(&self.payload)
    }

    fn call(
        self: Box<Self>,
        message: Message<()>,
        transaction: K::Transaction,
    ) -> Output<K::Output> {
        let Self { payload, handler, .. } = *self;
        handler(message.map(|()| payload), transaction)
    }
}

/// A message of a type that the router ignores.
pub(super) struct Ignored;

impl<K: Kind<Output: Send>> Routed<K> for Ignored {
    fn ordering_key(&self) -> Option<String> {
        None
    }

    fn call(self: Box<Self>, _: Message<()>, transaction: K::Transaction) -> Output<K::Output> {
        Box::pin(ready(Ok(K::accept(transaction))))
    }
}

/// Returns a function that pairs a decoded payload with `handler`.
pub(super) fn to_call<S: Send + Sync + 'static, T: Send + 'static, K: Kind, A>(
    handler: impl Route<S, T, K, A>,
    state: S,
    ordering_key: fn(&T) -> Option<String>,
) -> impl Fn(T) -> Call<K> + Clone + Send + Sync + 'static {
    let route = Arc::new((Arc::new(handler), state));
    move |payload| {
        let route = Arc::clone(&route);
        let handler =
            move |message, transaction| Route::call(&route.0, &route.1, message, transaction);
        Box::new(Decoded { payload, ordering_key, handler })
    }
}
