//! A connection on a thread of its own, so that timeouts also fire if its client blocks.
//!
//! tokio's blocking pool would not do, because the runtime's shutdown waits for its threads.

use std::{sync::Arc, thread, time::Duration};

use futures_util::future::LocalBoxFuture;
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, mpsc, oneshot},
};
use tokio_util::sync::CancellationToken;
use tracing::{Dispatch, Instrument as _, Span, instrument::WithSubscriber as _};

use super::{connection::Connection, failure::Failure};

pub(super) type Connect<C> =
    Arc<dyn Fn() -> LocalBoxFuture<'static, Result<C, Failure>> + Send + Sync>;
/// A place in the pool. A call keeps it while it runs, which limits the number of blocked threads.
pub(super) type Permit = Arc<OwnedSemaphorePermit>;
type Job<C> = Box<dyn for<'a> FnOnce(&'a mut C) -> LocalBoxFuture<'a, ()> + Send>;

/// Dropping it closes the connection.
pub(super) struct Worker<C> {
    jobs: mpsc::UnboundedSender<Job<C>>,
    closed: CancellationToken,
}

impl<C: Connection> Worker<C> {
    pub(super) async fn open(
        connect: Connect<C>,
        permit: Permit,
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (jobs, mut queue) = mpsc::unbounded_channel::<Job<C>>();
        let (reply, response) = oneshot::channel();
        let serve = async move || {
            let mut connection = match connect().await {
                Ok(connection) => connection,
                Err(failure) => return drop(reply.send(Err(failure))),
            };
            drop(permit);
            let _ = reply.send(Ok(()));
            while let Some(job) = queue.recv().await {
                job(&mut connection).await;
            }
        };
        let worker = Self { jobs, closed: CancellationToken::new() };
        let closed = worker.closed.clone();
        let runtime = Handle::current();
        thread::Builder::new()
            .name("acemq-sql-client".to_owned())
            .spawn(move || runtime.block_on(closed.run_until_cancelled(serve())))
            .map_err(Failure::new)?;
        worker.receive(response, timeout).await?;
        Ok(worker)
    }

    pub(super) async fn call<T: Send + 'static>(
        &self,
        permit: Permit,
        timeout: Duration,
        call: impl AsyncFnOnce(&mut C) -> Result<T, C::Error> + Send + 'static,
    ) -> Result<T, Failure> {
        self.check_open()?;
        let span = Span::current();
        let subscriber = Dispatch::default();
        let (reply, response) = oneshot::channel();
        // If the thread has ended, this drops `reply`, which `receive` reports.
        let _ = self.jobs.send(Box::new(move |connection| {
            Box::pin(async move {
                let traced = async { call(connection).instrument(span).await };
                let result = traced.with_subscriber(subscriber).await;
                drop(permit);
                let _ = reply.send(result.map_err(Failure::of_client::<C>));
            })
        }));
        self.receive(response, timeout).await
    }

    /// Fails if we have closed the connection, which says nothing about the database.
    pub(super) fn check_open(&self) -> Result<(), Failure> {
        if self.closed.is_cancelled() {
            return Err(Failure::new("an earlier call timed out, panicked or was dropped"));
        }
        Ok(())
    }

    /// Without a response, the connection's state is unknown, so it is closed.
    async fn receive<T>(
        &self,
        response: oneshot::Receiver<Result<T, Failure>>,
        timeout: Duration,
    ) -> Result<T, Failure> {
        let close = self.closed.clone().drop_guard();
        match tokio::time::timeout(timeout, response).await {
            Ok(Ok(result)) => {
                close.disarm();
                result
            }
            Ok(Err(_)) => Err(Failure::new("the database client panicked")),
            Err(_) => Err(Failure::new(format!("no response within {timeout:?}"))),
        }
    }
}
