//! Pausing, resuming and draining all consumers of a client.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::Client;
use crate::error::{Error, ErrorKind, Result};

const DRAIN_POLL: Duration = Duration::from_millis(10);

impl Client {
    /// Stops all consumers, stream consumers and schedulers of this client from taking messages,
    /// including those started later. Running handlers continue, and retries that wait in a
    /// consumer move to the tail of their queue.
    ///
    /// The process stays ready meanwhile.
    ///
    /// Publishing, requesters, relays and saga workers keep working. See
    /// [`Consumer::pause`](crate::Consumer::pause) for the effects on the broker.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the client is closed. [`ErrorKind::Timeout`] if a consumer has not
    /// unsubscribed within the drain timeout; the client is paused regardless.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn pause(&self) -> Result<()> {
        self.within_drain_timeout("pause", self.set_paused(true)).await
    }

    /// [Pauses](Self::pause) the client and waits until no handler is running, up to the drain
    /// timeout. Unlike [`close`](Self::close), this cancels nothing and can be undone by
    /// [`resume`](Self::resume). Do not await it in a handler.
    ///
    /// To publish the waiting records of an outbox, use
    /// [`OutboxRelay::drain`](crate::OutboxRelay::drain).
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the client is closed. [`ErrorKind::Timeout`] if handlers are still
    /// running; the client stays paused.
    ///
    /// # Cancellation
    /// The client stays paused if the future is dropped.
    pub async fn drain(&self) -> Result<()> {
        let drain = async {
            self.set_paused(true).await;
            while self.components().iter().any(|component| component.is_handling()) {
                sleep(DRAIN_POLL).await;
            }
        };
        self.within_drain_timeout("drain", drain).await
    }

    /// Undoes [`pause`](Self::pause) or [`drain`](Self::drain). Consumers that were paused
    /// individually stay paused. A consumer that cannot resubscribe keeps trying, and
    /// [`health`](Self::health) reports it.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the client is closed. [`ErrorKind::Timeout`] if the broker has not
    /// responded within the drain timeout.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn resume(&self) -> Result<()> {
        self.within_drain_timeout("resume", self.set_paused(false)).await
    }

    /// Whether the client is [paused](Self::pause).
    #[must_use]
    pub fn is_paused(&self) -> bool {
        *self.0.paused.borrow()
    }

    pub(crate) fn watch_paused(&self) -> watch::Receiver<bool> {
        self.0.paused.subscribe()
    }

    async fn set_paused(&self, paused: bool) {
        self.0.paused.send_replace(paused);
        join_all(self.components().iter().map(|component| component.pause_applied())).await;
    }

    async fn within_drain_timeout(
        &self,
        action: &str,
        work: impl Future<Output = ()>,
    ) -> Result<()> {
        if self.is_closed() {
            return Err(Error::new(
                ErrorKind::Closed,
                format!("cannot {action} the client: it is closed"),
            ));
        }
        let bound = self.options().drain_timeout;
        timeout(bound, work).await.map_err(|_| {
            let mut text = format!("cannot {action} the client: not finished within {bound:?}");
            let in_flight = self.in_flight();
            if !in_flight.is_empty() {
                text += &format!("; in flight: {}", in_flight.join(", "));
            }
            Error::new(ErrorKind::Timeout, text)
        })
    }
}
