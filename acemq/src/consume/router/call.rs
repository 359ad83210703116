//! A decoded payload with its handler, whatever their types.

use std::{future::ready, marker::PhantomData, sync::Arc};

use super::route::{Kind, Output, Route};
use crate::handler::Message;

pub(super) type Call<K> = Box<dyn Routed<K>>;

pub(super) trait Routed<K: Kind>: Send {
    /// The [ordering key](crate::Event::ordering_key) in the payload.
    fn ordering_key(&self) -> Option<String>;

    fn call<'a>(
        self: Box<Self>,
        message: Message<()>,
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

impl<K: Kind, S: Send + Sync, T: Send, H: Route<S, T, K, A>, A> Routed<K> for Decoded<S, T, H, A> {
    fn ordering_key(&self) -> Option<String> {
        (self.route.ordering_key)(&self.payload)
    }

    fn call<'a>(
        self: Box<Self>,
        message: Message<()>,
        transaction: K::Transaction<'a>,
    ) -> Output<'a, K> {
        let Self { payload, route } = *self;
        route.handler.call(&route.state, message.map(|()| payload), transaction)
    }
}

/// A message of a type that the router ignores.
pub(super) struct Ignored;

impl<K: Kind> Routed<K> for Ignored {
    fn ordering_key(&self) -> Option<String> {
        None
    }

    fn call<'a>(self: Box<Self>, _: Message<()>, _: K::Transaction<'a>) -> Output<'a, K> {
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
