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
    note = "for `.batch(size, wait)`, it takes a `Vec<Message<T>>` instead",
    note = "all handlers of a router take a transaction, or none does",
    note = "its future must be `Send`: do not hold an `Rc` or a `MutexGuard` across an `.await`"
)]
pub trait Route<S, T, K: Kind, A>: Send + Sync + 'static {
    #[doc(hidden)]
    const TAKES_BATCHES: bool;

    /// `rest` is empty unless the handler takes batches.
    #[doc(hidden)]
    fn call<'a>(
        &self,
        state: &S,
        first: Message<T>,
        rest: Vec<Message<T>>,
        transaction: K::Transaction<'a>,
    ) -> Output<'a, K>;
}

/// Marks the handlers that borrow their transaction and fail with `E`.
#[derive(Debug)]
pub struct Borrowed<A, E>(PhantomData<(A, E)>);

/// Marks the handlers that take a batch.
#[derive(Debug)]
pub struct Batched<A>(PhantomData<A>);

fn one<T>(first: Message<T>, _: Vec<Message<T>>) -> Message<T> {
    first
}

fn all<T>(first: Message<T>, mut rest: Vec<Message<T>>) -> Vec<Message<T>> {
    rest.insert(0, first);
    rest
}

macro_rules! routes {
    ($Signature:ty, $Input:ty, $input:ident, takes_batches: $takes_batches:literal $(, $State:ident)?) => {
        impl<S: Clone, T, F, Fut, R, E> Route<S, T, Plain, $Signature> for F
        where
            F: Fn($($State,)? $Input) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<R, E>> + Send + 'static,
            R: Into<Ack> + 'static,
            E: Into<HandlerError> + 'static,
        {
            const TAKES_BATCHES: bool = $takes_batches;

            fn call<'a>(
                &self,
                _state: &S,
                first: Message<T>,
                rest: Vec<Message<T>>,
                (): <Plain as Kind>::Transaction<'a>,
            ) -> Output<'a, Plain> {
                self($($State::clone(_state),)? $input(first, rest)).ok_into().err_into().boxed()
            }
        }

        impl<S: Clone, T, F, X: 'static, E> Route<S, T, InTransaction<X>, Borrowed<$Signature, E>> for F
        where
            F: for<'a> TransactionalHandler<'a, ($($State,)?), $Input, X, E>,
            E: Into<HandlerError>,
        {
            const TAKES_BATCHES: bool = $takes_batches;

            fn call<'a>(
                &self,
                _state: &S,
                first: Message<T>,
                rest: Vec<Message<T>>,
                transaction: <InTransaction<X> as Kind>::Transaction<'a>,
            ) -> Output<'a, InTransaction<X>> {
                let state = ($($State::clone(_state),)?);
                TransactionalHandler::call(self, state, $input(first, rest), transaction).err_into().boxed()
            }
        }
    };
}

routes!((), Message<T>, one, takes_batches: false);
routes!((S,), Message<T>, one, takes_batches: false, S);
routes!(Batched<()>, Vec<Message<T>>, all, takes_batches: true);
routes!(Batched<(S,)>, Vec<Message<T>>, all, takes_batches: true, S);
