//! The in-process saga.

use std::{fmt, sync::Arc};

use tokio_util::task::TaskTracker;

use super::{execution::Chain, run::RunSaga, step::StepOptions};

/// An in-process saga with input `In` and output `Out`. Steps run in order. If one fails, the
/// completed steps are compensated in reverse order. It does not survive a crash, so prefer
/// [`Saga::durable`] if you have a database.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> acemq::Result<()> {
/// use std::time::Duration;
/// use acemq::{HandlerError, RetryPolicy, Saga};
///
/// #[derive(Clone)]
/// struct Order { id: String }
/// #[derive(Clone)]
/// struct Paid { order: Order, payment: u64 }
///
/// async fn take_payment(order: Order) -> Result<Paid, HandlerError> {
///     Ok(Paid { order, payment: 4_711 }) // input to the next step and to the refund
/// }
/// async fn refund(paid: Paid) -> Result<(), HandlerError> {
///     println!("refunding {}", paid.payment);
///     Ok(())
/// }
/// async fn refund_if_charged(order: Order) -> Result<(), HandlerError> {
///     println!("looking for a payment of {}", order.id);
///     Ok(())
/// }
/// async fn book_courier(paid: Paid) -> Result<String, HandlerError> {
///     Err(acemq::fatal(format!("no courier is free for {}", paid.order.id)).into())
/// }
///
/// let booking = Saga::named("place-order")
///     .step("take-payment", take_payment)
///     .retry(RetryPolicy::exponential(3, Duration::from_millis(200), Duration::from_secs(2)))
///     .timeout(Duration::from_secs(5))
///     .compensate_with(refund)
///     .when_in_doubt(refund_if_charged)
///     .step("book-courier", book_courier)
///     .build()?;
///
/// let result = booking.run(Order { id: "o-1".to_owned() }).await;
/// assert_eq!(result.failed_at(), Some("book-courier"));
/// assert_eq!(result.compensated(), ["take-payment"]);
/// assert!(!result.needs_attention());
/// # Ok(()) }
/// ```
///
/// **Each step's output is the next step's input**, checked at compile time. A step that only has
/// side effects can return its input. Every attempt gets its own clone, so a failed attempt cannot
/// modify the value. Wrap large values in an [`Arc`].
///
/// **A saga is not a transaction.** The payment is visible before it is refunded. The run's state
/// is in memory, so a crash leaves it uncompensated. To survive crashes, use a [durable
/// saga](Saga::durable), a [pipeline] for steps without compensation, or an
/// [`OutboxRelay`] for messages.
///
/// Cloning it is cheap.
///
/// [pipeline]: crate::pipeline
/// [`OutboxRelay`]: crate::OutboxRelay
pub struct Saga<In, Out = In> {
    name: Arc<str>,
    steps: Arc<[Arc<StepOptions>]>,
    chain: Arc<dyn Chain<In, Out>>,
    /// The background tasks that finish cancelled runs.
    cancelled_runs: TaskTracker,
}

impl<In, Out> Saga<In, Out> {
    pub(super) fn new(
        name: String,
        steps: Vec<Arc<StepOptions>>,
        chain: Box<dyn Chain<In, Out>>,
    ) -> Self {
        let cancelled_runs = TaskTracker::new();
        // A closed tracker still accepts tasks, and its `wait` returns whenever it is empty.
        cancelled_runs.close();
        Self { name: name.into(), steps: steps.into(), chain: chain.into(), cancelled_runs }
    }

    /// The saga's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The step names, in order.
    pub fn steps(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().map(|step| &*step.name)
    }

    /// Runs the saga. Failures are reported in the result.
    ///
    /// # Cancellation
    /// Dropping the future, for example on a handler timeout or in `select!`, cancels the run. A
    /// background task lets the current attempt finish and then compensates the completed steps. If
    /// that attempt completes the last step, the saga is complete instead. The outcome is logged,
    /// and [`drain`](Self::drain) waits for it. To avoid cancellation, use
    /// `tokio::spawn(saga.run(input))`. A future that was never polled does nothing.
    ///
    /// If the runtime shuts down during a run, the uncompensated steps are logged as an error.
    pub fn run(&self, input: In) -> RunSaga<Out>
    where
        In: Send + 'static,
        Out: Send + 'static,
    {
        RunSaga::new(
            Arc::clone(&self.name),
            Arc::clone(&self.chain),
            input,
            self.cancelled_runs.clone(),
        )
    }

    /// Waits until all cancelled runs of this saga and its clones have finished. The wait is
    /// bounded by the timeouts and retry policies of the steps and compensations. Call it before
    /// the process exits.
    ///
    /// # Cancellation
    /// Dropping the future does not affect the runs.
    pub async fn drain(&self) {
        self.cancelled_runs.wait().await;
    }
}

impl<In, Out> Clone for Saga<In, Out> {
    fn clone(&self) -> Self {
        Self {
            name: Arc::clone(&self.name),
            steps: Arc::clone(&self.steps),
            chain: Arc::clone(&self.chain),
            cancelled_runs: self.cancelled_runs.clone(),
        }
    }
}

impl<In, Out> fmt::Debug for Saga<In, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Saga").field("name", &self.name).field("steps", &self.steps).finish()
    }
}
