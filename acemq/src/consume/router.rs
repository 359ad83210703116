//! One handler per message type.

use std::{collections::BTreeSet, fmt, marker::PhantomData, sync::Arc};

use futures_util::{FutureExt as _, TryFutureExt as _};

use super::{builder::ConsumerBuilder, start::StartConsumer};
use crate::{
    codec::{AnyFormat, ByType, Decode},
    error::HandlerError,
    event::{self, Event},
    handler::{Ack, Message, TransactionalStore},
    topology::{Exchange, Queue, Topology},
    util::BoxFuture,
};

type Output<O> = BoxFuture<'static, Result<O, HandlerError>>;

/// A decoded payload with its handler, waiting for the message and the transaction.
type Call<K> =
    Box<dyn FnOnce(Message<()>, <K as Kind>::Transaction) -> Output<<K as Kind>::Output> + Send>;

/// Selects a handler by [message type](crate::Envelope::message_type). Each handler has its own
/// payload type. Start it with [`route`](ConsumerBuilder::route) or
/// [`route_in_transaction`](ConsumerBuilder::route_in_transaction).
///
/// A handler takes the state if it needs it, then the message, then the transaction if there is
/// one. It may return any error that converts into [`HandlerError`]. Messages of other types are
/// parked. [`on_event`](Self::on_event) takes the type from an [`Event`]. To decode by version, use
/// [`ByType`].
///
/// ```
/// use acemq::{Client, Consumer, HandlerError, Message, consume::Router};
///
/// async fn placed(shop: &'static str, message: Message<u64>) -> anyhow::Result<()> {
///     println!("{shop} took {} cents", message.payload());
///     Ok(())
/// }
///
/// async fn cancelled(message: Message<String>) -> Result<(), HandlerError> {
///     println!("{} is cancelled", message.payload());
///     Ok(())
/// }
///
/// async fn start(mq: &Client) -> acemq::Result<Consumer> {
///     let router = Router::with_state("books").on("order.placed", placed).on("order.cancelled", cancelled);
///     mq.consumer("orders").route(router).await
/// }
/// ```
#[must_use = "pass this to a consumer's `route`"]
pub struct Router<S = (), K: Kind = Plain, C = AnyFormat> {
    state: S,
    routes: ByType<Call<K>, C>,
    types: Vec<String>,
    /// The exchange and routing key of each event.
    bindings: Vec<(&'static str, &'static str)>,
}

impl<K: Kind> Router<(), K> {
    /// Creates a router without state.
    pub fn new() -> Self {
        Self::with_state(())
    }
}

impl<K: Kind> Default for Router<(), K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S, K: Kind> Router<S, K> {
    /// Creates a router that passes a clone of `state` to the handlers that take it.
    pub fn with_state(state: S) -> Self {
        Self::with_codec(state, AnyFormat)
    }
}

impl<S, K: Kind, C> Router<S, K, C> {
    /// Like [`with_state`](Router::with_state), but decodes with `codec` instead of [`AnyFormat`].
    pub fn with_codec(state: S, codec: C) -> Self {
        Self { state, routes: ByType::new(codec), types: Vec::new(), bindings: Vec::new() }
    }

    /// Adds the handler of a message type. If a type has two, the consumer fails to start.
    pub fn on<T, A>(
        mut self,
        message_type: impl Into<String>,
        handler: impl Route<S, T, K, A>,
    ) -> Self
    where
        S: Clone + Send + Sync + 'static,
        T: Send + 'static,
        C: Decode<T>,
    {
        let route = Arc::new((handler, self.state.clone()));
        let message_type = message_type.into();
        self.types.push(message_type.clone());
        self.routes = self.routes.read(message_type, move |payload: T| -> Call<K> {
            let route = Arc::clone(&route);
            Box::new(move |message, transaction| {
                route.0.call(&route.1, message.map(|()| payload), transaction)
            })
        });
        self
    }

    /// Adds the handler of an [`Event`], which is inferred from the handler's `Message<E>`.
    pub fn on_event<E, A>(mut self, handler: impl Route<S, E, K, A>) -> Self
    where
        S: Clone + Send + Sync + 'static,
        E: Event,
        C: Decode<E>,
    {
        self.bindings.push(event::names::<E>());
        self.on(E::TYPE, handler)
    }

    /// Returns `queue` with a binding for each event added with [`on_event`](Self::on_event), and
    /// the events' exchanges as durable topic exchanges. Pass it to
    /// [`Client::declare`](crate::Client::declare).
    ///
    /// A type added with [`on`](Self::on) has no exchange, so [`bind`](Topology::bind) it yourself.
    /// Declaring never removes a binding: [`unbind`](crate::Client::unbind) an event that you no
    /// longer handle.
    pub fn topology(&self, queue: Queue) -> Topology {
        let name = queue.spec.name.clone();
        let exchanges: BTreeSet<_> = self.bindings.iter().map(|(exchange, _)| *exchange).collect();
        let mut topology = Topology::from(queue);
        for exchange in exchanges {
            topology = topology.exchange(Exchange::topic(exchange));
        }
        for (exchange, routing_key) in &self.bindings {
            topology = topology.bind(&name, *exchange, *routing_key);
        }
        topology
    }

    fn attach<D>(
        mut self,
        mut builder: ConsumerBuilder<(), D>,
    ) -> ConsumerBuilder<Call<K>, ByType<Call<K>, C>> {
        self.types.sort_unstable();
        if self.types.is_empty() {
            builder.settings.fault = Some("the router has no handler; add one with `on`");
        } else if self.types.windows(2).any(|pair| pair[0] == pair[1]) {
            builder.settings.fault =
                Some("the router has two handlers for one type; remove an `on`");
        }
        builder.without_payload().codec(self.routes)
    }
}

impl ConsumerBuilder<()> {
    /// Starts a consumer with one handler per message type. See [`Router`].
    ///
    /// # Errors
    /// See [`start`](Self::start). [`ErrorKind::Config`](crate::ErrorKind::Config) if the router has
    /// no handler or two for one type, or if the consumer is [`ordered_by`](Self::ordered_by) payload.
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn route<S, C: Send + Sync + 'static>(self, router: Router<S, Plain, C>) -> StartConsumer {
        router.attach(self).start(|message| {
            let metadata = Message::new((), message.received());
            message.into_payload()(metadata, ())
        })
    }

    /// Like [`route`](Self::route), with each handler
    /// [in a transaction](Self::start_in_transaction).
    ///
    /// # Errors
    /// See [`route`](Self::route) and [`start_in_transaction`](Self::start_in_transaction).
    ///
    /// # Cancellation
    /// Dropping the future cancels the start.
    pub fn route_in_transaction<D: TransactionalStore, S, C: Send + Sync + 'static>(
        self,
        store: D,
        router: Router<S, InTransaction<D::Transaction>, C>,
    ) -> StartConsumer {
        router.attach(self).start_in_transaction(store, |message, transaction| {
            let metadata = Message::new((), message.received());
            message.into_payload()(metadata, transaction)
        })
    }
}

/// Whether a [`Router`]'s handlers are [`Plain`] or run [`InTransaction`]. It is inferred.
pub trait Kind: 'static {
    #[doc(hidden)]
    type Transaction: 'static;
    #[doc(hidden)]
    type Output: 'static;
}

/// Marks a [`Router`] whose handlers take no transaction.
#[derive(Debug)]
pub struct Plain(());

/// Marks a [`Router`] whose handlers take and return a transaction `X`.
#[derive(Debug)]
pub struct InTransaction<X>(PhantomData<X>);

impl Kind for Plain {
    type Transaction = ();
    type Output = Ack;
}

impl<X: 'static> Kind for InTransaction<X> {
    type Transaction = X;
    type Output = X;
}

/// An async function that a [`Router`] accepts. `A` tells the signatures apart, and is inferred.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a handler for this router",
    note = "a handler is an async function that takes the state (optional), a `Message<T>` and, in \
            `route_in_transaction`, the transaction; it returns `Result<(), E>` or \
            `Result<Transaction, E>`"
)]
pub trait Route<S, T, K: Kind, A>: Send + Sync + 'static {
    #[doc(hidden)]
    fn call(
        &self,
        state: &S,
        message: Message<T>,
        transaction: K::Transaction,
    ) -> Output<K::Output>;
}

macro_rules! routes {
    ($($State:ident $state:ident)?) => {
        impl<S: Clone, T, F, Fut, R, E> Route<S, T, Plain, ($($State,)?)> for F
        where
            F: Fn($($State,)? Message<T>) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<R, E>> + Send + 'static,
            R: Into<Ack> + 'static,
            E: Into<HandlerError> + 'static,
        {
            fn call(&self, _state: &S, message: Message<T>, (): ()) -> Output<Ack> {
                self($($State::$state(_state),)? message).ok_into().err_into().boxed()
            }
        }

        impl<S: Clone, T, F, Fut, X: 'static, E> Route<S, T, InTransaction<X>, ($($State,)?)> for F
        where
            F: Fn($($State,)? Message<T>, X) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<X, E>> + Send + 'static,
            E: Into<HandlerError> + 'static,
        {
            fn call(&self, _state: &S, message: Message<T>, transaction: X) -> Output<X> {
                self($($State::$state(_state),)? message, transaction).err_into().boxed()
            }
        }
    };
}

routes!();
routes!(S clone);

impl<S, K: Kind, C> fmt::Debug for Router<S, K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router").field("types", &self.types).finish_non_exhaustive()
    }
}
