//! The signature of a handler that runs in a transaction.

/// An async function or closure that takes an `Input`, and then borrows a transaction `Tx`. It is
/// implemented automatically.
///
/// `Input` is a [`Message`](crate::Message), or a `Vec` of them for a batch. `State` is `(S,)` if the
/// function first takes a state `S`, and `()` otherwise. It fails with `E`, which is any error that
/// converts into [`HandlerError`](crate::HandlerError).
///
/// A closure must state the types of its arguments. Each call consumes a clone of it, so that it can
/// use what it captures.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a handler that runs in a transaction",
    label = "expected a handler of `{Input}` and `&mut {Tx}`",
    note = "write `async fn(Message<T>, &mut Tx) -> anyhow::Result<()>`, with the state as the first \
            argument after `with_state`, and with `Vec<Message<T>>` for a batch",
    note = "the function must be `Clone`, and its future `Send`"
)]
pub trait TransactionalHandler<'a, State, Input, Tx, E, Output = ()>:
    Clone + Send + Sync + 'static
{
    /// The future, which borrows the transaction.
    type Future: Future<Output = Result<Output, E>> + Send + 'a;

    /// Calls a clone of the function.
    fn call(&self, state: State, input: Input, transaction: &'a mut Tx) -> Self::Future;
}

impl<'a, F, Fut, Input, Tx: 'a, E, Output> TransactionalHandler<'a, (), Input, Tx, E, Output> for F
where
    F: FnOnce(Input, &'a mut Tx) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<Output, E>> + Send + 'a,
{
    type Future = Fut;

    fn call(&self, (): (), input: Input, transaction: &'a mut Tx) -> Fut {
        self.clone()(input, transaction)
    }
}

impl<'a, F, Fut, S, Input, Tx: 'a, E, Output> TransactionalHandler<'a, (S,), Input, Tx, E, Output>
    for F
where
    F: FnOnce(S, Input, &'a mut Tx) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Result<Output, E>> + Send + 'a,
{
    type Future = Fut;

    fn call(&self, (state,): (S,), input: Input, transaction: &'a mut Tx) -> Fut {
        self.clone()(state, input, transaction)
    }
}
