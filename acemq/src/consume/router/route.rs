//! The signatures that a router accepts as handlers.

use std::marker::PhantomData;

use futures_util::{FutureExt as _, TryFutureExt as _};

use crate::{
    error::HandlerError,
    handler::{Ack, Message, TransactionalHandler},
    util::BoxFuture,
};

pub(super) type Output<'a, K> = BoxFuture<'a, Result<<K as Kind>::Output, HandlerError>>;

/// Whether a [`Router`](super::Router)'s handlers are [`Plain`] or run [`InTransaction`]. It is inferred.
pub trait Kind: 'static {
    #[doc(hidden)]
    type Transaction<'a>;
    #[doc(hidden)]
    type Output: From<()> + Send + 'static;
}

/// Marks a [`Router`](super::Router) whose handlers take no transaction.
#[derive(Debug)]
pub struct Plain(());

/// Marks a [`Router`](super::Router) whose handlers take a transaction `X`.
#[derive(Debug)]
pub struct InTransaction<X>(PhantomData<X>);

impl Kind for Plain {
    type Transaction<'a> = ();
    type Output = Ack;
}

impl<X: 'static> Kind for InTransaction<X> {
    type Transaction<'a> = &'a mut X;
    type Output = ();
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
    fn call<'a>(
        &self,
        state: &S,
        message: Message<T>,
        transaction: K::Transaction<'a>,
    ) -> Output<'a, K>;
}

/// Marks the handlers that borrow their transaction and fail with `E`.
#[derive(Debug)]
pub struct Borrowed<A, E>(PhantomData<(A, E)>);

macro_rules! routes {
    ($($State:ident)?) => {
        impl<S: Clone, T, F, Fut, R, E> Route<S, T, Plain, ($($State,)?)> for F
        where
            F: Fn($($State,)? Message<T>) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<R, E>> + Send + 'static,
            R: Into<Ack> + 'static,
            E: Into<HandlerError> + 'static,
        {
            fn call<'a>(
                &self,
                _state: &S,
                message: Message<T>,
                (): <Plain as Kind>::Transaction<'a>,
            ) -> Output<'a, Plain> {
                self($($State::clone(_state),)? message).ok_into().err_into().boxed()
            }
        }

        impl<S: Clone, T, F, X: 'static, E> Route<S, T, InTransaction<X>, Borrowed<($($State,)?), E>> for F
        where
            F: for<'a> TransactionalHandler<'a, ($($State,)?), Message<T>, X, E>,
            E: Into<HandlerError>,
        {
            fn call<'a>(
                &self,
                _state: &S,
                message: Message<T>,
                transaction: <InTransaction<X> as Kind>::Transaction<'a>,
            ) -> Output<'a, InTransaction<X>> {
                let state = ($($State::clone(_state),)?);
                TransactionalHandler::call(self, state, message, transaction).err_into().boxed()
            }
        }
    };
}

routes!();
routes!(S);
