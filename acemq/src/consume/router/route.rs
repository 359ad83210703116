//! The signatures that a router accepts as handlers.

use std::{marker::PhantomData, sync::Arc};

use futures_util::{FutureExt as _, TryFutureExt as _};

use crate::{
    error::HandlerError,
    handler::{Ack, Message},
    util::BoxFuture,
};

pub(super) type Output<O> = BoxFuture<'static, Result<O, HandlerError>>;

/// Whether a [`Router`](super::Router)'s handlers are [`Plain`] or run [`InTransaction`]. It is inferred.
pub trait Kind: 'static {
    #[doc(hidden)]
    type Transaction: 'static;
    #[doc(hidden)]
    type Output: 'static;

    /// The result of a handler that does nothing.
    #[doc(hidden)]
    fn accept(transaction: Self::Transaction) -> Self::Output;
}

/// Marks a [`Router`](super::Router) whose handlers take no transaction.
#[derive(Debug)]
pub struct Plain(());

/// Marks a [`Router`](super::Router) whose handlers take a transaction `X`.
#[derive(Debug)]
pub struct InTransaction<X>(PhantomData<X>);

impl Kind for Plain {
    type Transaction = ();
    type Output = Ack;

    fn accept((): ()) -> Ack {
        Ack::accept()
    }
}

impl<X: 'static> Kind for InTransaction<X> {
    type Transaction = X;
    type Output = X;

    fn accept(transaction: X) -> X {
        transaction
    }
}

/// An async function that a [`Router`](super::Router) accepts. `A` tells the signatures apart, and is inferred.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a handler for this router",
    label = "not a handler",
    note = "a handler is an `async fn` that takes the router's state (optional), a `Message<T>` and, \
            for `.in_transaction(inbox)`, `&mut` the transaction, in this order",
    note = "it returns `anyhow::Result<()>` or another `Result<(), E>`",
    note = "all handlers of a router take a transaction, or none does",
    note = "its future must be `Send`: do not hold an `Rc` or a `MutexGuard` across an `.await`"
)]
pub trait Route<S, T, K: Kind, A>: Send + Sync + 'static {
    #[doc(hidden)]
    fn call(
        self: &Arc<Self>,
        state: &S,
        message: Message<T>,
        transaction: K::Transaction,
    ) -> Output<K::Output>;
}

/// Marks the handlers that borrow their transaction and fail with `E`.
#[derive(Debug)]
pub struct Borrowed<A, E>(PhantomData<(A, E)>);

/// Names the future that borrows the transaction, so that it can be required to be `Send`.
pub trait Borrows<'a, A, T, X, E, R = ()> {
    type Future: Future<Output = Result<R, E>> + Send + 'a;

    fn call(&self, state: A, message: Message<T>, transaction: &'a mut X) -> Self::Future;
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
            fn call(self: &Arc<Self>, _state: &S, message: Message<T>, (): ()) -> Output<Ack> {
                self($($State::clone(_state),)? message).ok_into().err_into().boxed()
            }
        }

        impl<S: Clone, T, F, Fut, X: 'static, E> Route<S, T, InTransaction<X>, ($($State,)?)> for F
        where
            F: Fn($($State,)? Message<T>, X) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<X, E>> + Send + 'static,
            E: Into<HandlerError> + 'static,
        {
            fn call(self: &Arc<Self>, _state: &S, message: Message<T>, transaction: X) -> Output<X> {
                self($($State::clone(_state),)? message, transaction).err_into().boxed()
            }
        }

        impl<'a, $($State,)? T, F, Fut, X: 'a, E, R> Borrows<'a, ($($State,)?), T, X, E, R> for F
        where
            F: Fn($($State,)? Message<T>, &'a mut X) -> Fut,
            Fut: Future<Output = Result<R, E>> + Send + 'a,
        {
            type Future = Fut;

            fn call(&self, ($($state,)?): ($($State,)?), message: Message<T>, transaction: &'a mut X) -> Fut {
                self($($state,)? message, transaction)
            }
        }

        impl<S, T, F, X, E> Route<S, T, InTransaction<X>, Borrowed<($($State,)?), E>> for F
        where
            F: for<'a> Borrows<'a, ($($State,)?), T, X, E> + Send + Sync + 'static,
            S: Clone + Send + 'static,
            T: Send + 'static,
            X: Send + 'static,
            E: Into<HandlerError>,
        {
            fn call(self: &Arc<Self>, _state: &S, message: Message<T>, mut transaction: X) -> Output<X> {
                let handler = Arc::clone(self);
                let state = ($($State::clone(_state),)?);
                Box::pin(async move {
                    Borrows::call(&*handler, state, message, &mut transaction).await.map_err(Into::into)?;
                    Ok(transaction)
                })
            }
        }
    };
}

routes!();
routes!(S state);
