//! Adapts functions that have their own error type.

use futures_util::TryFutureExt as _;

use super::HandlerError;

/// Adapts an async function that returns `anyhow::Result`, a boxed error or its own error type, for
/// a saga step, a compensation or any other place that expects a [`HandlerError`]. Those errors are
/// transient unless they are marked, for example with [`fatal`](crate::fatal).
///
/// The function takes one to three arguments. A closure must state their types.
///
/// ```
/// use acemq::{Saga, try_fn};
///
/// async fn reserve(seats: String) -> anyhow::Result<u32> {
///     Ok(seats.parse()?)
/// }
///
/// async fn release(seats: u32) -> anyhow::Result<()> {
///     anyhow::ensure!(seats > 0, "nothing is reserved");
///     Ok(())
/// }
///
/// let saga = Saga::named("trip").step("reserve", try_fn(reserve)).compensate_with(try_fn(release)).build()?;
/// # Ok::<_, acemq::Error>(())
/// ```
pub fn try_fn<F: TryFn<Args>, Args>(function: F) -> F::Adapted {
    function.adapt()
}

/// An async function that [`try_fn`] accepts. `Args` is the tuple of its arguments, and is inferred.
#[diagnostic::on_unimplemented(
    message = "`try_fn` cannot adapt `{Self}`",
    note = "it takes an async function of one to three arguments that returns `Result<T, E>`, where \
            `E` converts into `HandlerError`"
)]
pub trait TryFn<Args> {
    /// The same function with [`HandlerError`] as its error type.
    type Adapted;

    #[doc(hidden)]
    fn adapt(self) -> Self::Adapted;
}

type Call<T> = futures_util::future::BoxFuture<'static, Result<T, HandlerError>>;

// The methods that take steps cannot be generic over the error instead: the error type of a closure
// that ends in `Ok(())` could no longer be inferred.
macro_rules! try_fns {
    ($($Arg:ident $arg:ident),+) => {
        impl<F, Fut, T: 'static, E, $($Arg: 'static),+> TryFn<($($Arg,)+)> for F
        where
            F: Fn($($Arg),+) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = Result<T, E>> + Send + 'static,
            E: Into<HandlerError> + 'static,
        {
            type Adapted = Box<dyn Fn($($Arg),+) -> Call<T> + Send + Sync>;

            fn adapt(self) -> Self::Adapted {
                Box::new(move |$($arg),+| Box::pin(self($($arg),+).err_into()))
            }
        }
    };
}

try_fns!(A a);
try_fns!(A a, B b);
try_fns!(A a, B b, C c);
