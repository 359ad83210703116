//! The way of one message to the broker: a permit, a link, the hand-over, the verdict.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, sleep_until, timeout, timeout_at},
};

use super::Client;
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{Link, LinkState, Outgoing, Publish, PublishAnswer, PublishFailure, stall},
};

impl Client {
    /// Publishes a message and waits for the broker's verdict.
    ///
    /// The permit is taken before the message is handed over and given back when the broker has
    /// answered, also when this future was dropped meanwhile. A message that was not written when
    /// its link ended goes to the next link, within the bound.
    pub(crate) async fn publish(&self, message: Arc<Outgoing>) -> Result<()> {
        self.hand_over(message, &mut Patience::default()).await?.confirmed().await
    }

    /// Like [`publish`](Self::publish), for a message that the application sends.
    pub(crate) async fn publish_for_user(&self, message: Arc<Outgoing>) -> Result<()> {
        self.hand_over(message, &mut Patience::user()).await?.confirmed().await
    }

    /// Hands a message over to a connection. Messages handed over one after the other go out in
    /// that order; who wants many in flight awaits this in order, and the verdicts together.
    pub(crate) async fn hand_over(
        &self,
        message: Arc<Outgoing>,
        patience: &mut Patience,
    ) -> Result<InFlight> {
        let options = self.options();
        let confirm_timeout = patience.of(options.confirm_timeout);
        let handed_over = async {
            let mut pause = patience.pause(options.blocked_timeout);
            let permit = self.permit(&message, confirm_timeout, &mut pause).await?;
            self.write(message, permit, Instant::now() + confirm_timeout, pause).await
        }
        .await;
        patience.spent = handed_over.is_err();
        handed_over
    }

    async fn write(
        &self,
        message: Arc<Outgoing>,
        permit: OwnedSemaphorePermit,
        mut deadline: Instant,
        mut pause: Pause,
    ) -> Result<InFlight> {
        // The waits are boxed, so that a message which meets none does not carry room for them.
        let link = match self.0.publishing.current() {
            Some(link) => link,
            None => {
                let link = Box::pin(self.0.publishing.link(deadline)).await;
                link.map_err(|error| unpublished(error.kind(), &error, &message))?
            }
        };
        if link.is_blocked() {
            Box::pin(self.wait_while_blocked(&*link, &mut pause, &message)).await?;
            deadline = Instant::now() + self.options().confirm_timeout;
        }
        let (sender, verdict) = oneshot::channel();
        let answer = PublishAnswer { sender, permit: Some(permit) };
        link.publish(Publish::new(Arc::clone(&message), answer));
        Ok(InFlight { client: self.clone(), message, link, verdict, deadline, pause })
    }

    async fn permit(
        &self,
        message: &Outgoing,
        bound: Duration,
        pause: &mut Pause,
    ) -> Result<OwnedSemaphorePermit> {
        match Arc::clone(&self.0.permits).try_acquire_owned() {
            Ok(permit) => Ok(permit),
            Err(_) => Box::pin(self.wait_for_permit(message, bound, pause)).await,
        }
    }

    /// No permit comes back while the broker has paused publishing: that has a bound of its own.
    async fn wait_for_permit(
        &self,
        message: &Outgoing,
        bound: Duration,
        pause: &mut Pause,
    ) -> Result<OwnedSemaphorePermit> {
        let options = self.options();
        let blocked_link = || self.0.publishing.current().filter(|link| link.is_blocked());
        // One future throughout, which keeps this message's place among those that wait.
        let mut acquire = pin!(Arc::clone(&self.0.permits).acquire_owned());
        let acquired = loop {
            if let Some(link) = blocked_link() {
                tokio::select! {
                    biased;
                    acquired = &mut acquire => break Ok(acquired),
                    over = self.wait_while_blocked(&*link, pause, message) => over?,
                }
            }
            let acquired = timeout(bound, &mut acquire).await;
            if acquired.is_ok() || blocked_link().is_none() {
                break acquired;
            }
        };
        match acquired {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(unpublished(ErrorKind::Closed, &"the client is closed", message)),
            Err(_) => Err(concerning(
                Error::new(
                    ErrorKind::Timeout,
                    format!(
                        "publish {}: {} publishes are already waiting for a confirm and none \
                         completed within {:?}. The broker is not keeping up; publish more slowly \
                         rather than buffering more",
                        describe(message),
                        options.max_outstanding_publishes,
                        options.confirm_timeout
                    ),
                ),
                message,
            )),
        }
    }

    /// Waits for the end of a pause in publishing.
    async fn wait_while_blocked(
        &self,
        link: &dyn Link,
        pause: &mut Pause,
        message: &Outgoing,
    ) -> Result<()> {
        let mut states = link.state();
        let LinkState::Blocked { reason, since } = states.borrow().clone() else { return Ok(()) };
        let over = states.wait_for(|state| !matches!(state, LinkState::Blocked { .. }));
        if timeout_at(pause.until(since), over).await.is_err() {
            return Err(blocked(&reason, self.options().blocked_timeout, false, message));
        }
        Ok(())
    }
}

/// A message that was handed over. Dropping it changes nothing about the message.
pub(crate) struct InFlight {
    client: Client,
    message: Arc<Outgoing>,
    link: Arc<dyn Link>,
    verdict: oneshot::Receiver<Result<(), PublishFailure>>,
    /// How long a message that turns out to be unwritten looks for another link.
    deadline: Instant,
    pause: Pause,
}

impl InFlight {
    /// Waits for the broker's verdict.
    pub(crate) async fn confirmed(mut self) -> Result<()> {
        loop {
            match self.verdict().await? {
                Ok(()) => return Ok(()),
                Err(PublishFailure::Lost { written: false, reason }) => {
                    self = Box::pin(self.again(&reason)).await?;
                }
                Err(failure) => return Err(explain(failure, &self.message)),
            }
        }
    }

    /// Hands a message that was not written over to the next link.
    async fn again(self, reason: &str) -> Result<Self> {
        if Instant::now() >= self.deadline {
            let why = format!("the connection was lost ({reason})");
            return Err(unpublished(ErrorKind::Lost, &why, &self.message));
        }
        let Self { client, message, link, deadline, mut pause, .. } = self;
        client.0.publishing.wait_past(&link, deadline).await;
        let bound = client.options().confirm_timeout;
        let permit = client.permit(&message, bound, &mut pause).await?;
        client.write(message, permit, deadline, pause).await
    }

    /// The broker's answer, or an error when it does not come in time. While the broker has
    /// paused publishing the confirm timeout does not run; the blocked timeout does.
    async fn verdict(&mut self) -> Result<Result<(), PublishFailure>> {
        let Self { client, message, link, verdict, pause, .. } = self;
        let confirm_timeout = client.options().confirm_timeout;
        let mut states = link.state();
        let mut restarted = false;
        loop {
            let (paused, bound) = match &*states.borrow_and_update() {
                LinkState::Blocked { reason, since } => (Some(reason.clone()), pause.until(*since)),
                LinkState::Open | LinkState::Ended(_) => (None, Instant::now() + confirm_timeout),
            };
            tokio::select! {
                biased;
                answered = &mut *verdict => {
                    return Ok(answered.unwrap_or_else(|_| {
                        let reason = "the link was dropped".to_owned();
                        Err(PublishFailure::Lost { written: true, reason })
                    }));
                }
                Ok(()) = states.changed() => {}
                () = sleep_until(bound) => {
                    // A stalled runtime may have kept the message from being sent.
                    if !restarted && bound.elapsed() > stall::LATE {
                        restarted = true;
                        continue;
                    }
                    return Err(match paused {
                        Some(reason) => {
                            blocked(&reason, client.options().blocked_timeout, true, message)
                        }
                        None => unconfirmed(confirm_timeout, message),
                    });
                }
            }
        }
    }
}

/// How long messages that are handed over in a row wait for the broker: once one of them waited
/// in vain, the next ones do not, until one gets through. Else they would wait in turn.
#[derive(Default)]
pub(crate) struct Patience {
    spent: bool,
    is_user: bool,
}

impl Patience {
    /// For the application's sends. They share one `blocked_timeout` per block, so that callers do
    /// not pile up during a long alarm. The library's own messages each get the full timeout,
    /// because failing them sooner would use up the delivery limit of their originals.
    pub(crate) fn user() -> Self {
        Self { spent: false, is_user: true }
    }

    fn of(&self, timeout: Duration) -> Duration {
        if self.spent { Duration::ZERO } else { timeout }
    }

    fn pause(&self, blocked_timeout: Duration) -> Pause {
        Pause { timeout: self.of(blocked_timeout), from_block_start: self.is_user, until: None }
    }
}

/// How long one message waits, all in all, while the broker has paused publishing.
struct Pause {
    timeout: Duration,
    from_block_start: bool,
    until: Option<Instant>,
}

impl Pause {
    /// When the message gives up. The first block that it meets decides.
    fn until(&mut self, blocked_since: Instant) -> Instant {
        let start = if self.from_block_start { blocked_since } else { Instant::now() };
        // Failing without a wait would let a caller's retry loop starve the connection's task.
        let earliest = Instant::now() + self.timeout.min(Duration::from_millis(10));
        *self.until.get_or_insert_with(|| earliest.max(start + self.timeout))
    }
}

/// The message in an error's words.
fn describe(message: &Outgoing) -> String {
    format!(
        "message {} to exchange \"{}\" with key \"{}\"",
        message.properties.message_id.as_deref().unwrap_or("without id"),
        message.exchange,
        message.routing_key
    )
}

/// Says which message an error is about.
fn concerning(error: Error, message: &Outgoing) -> Error {
    let error = error.with_exchange(&*message.exchange).with_routing_key(&*message.routing_key);
    match message.properties.message_id.as_deref() {
        Some(id) => error.with_message_id(id),
        None => error,
    }
}

/// An error that came before the message was written anywhere.
fn unpublished(kind: ErrorKind, why: &dyn fmt::Display, message: &Outgoing) -> Error {
    let text = format!("publish {}: {why}; it was not published", describe(message));
    concerning(Error::new(kind, text), message)
}

fn blocked(reason: &str, waited: Duration, written: bool, message: &Outgoing) -> Error {
    let fate = if written { "it may have been published" } else { "it was not published" };
    concerning(
        Error::new(
            ErrorKind::Blocked,
            format!(
                "publish {}: the broker has paused publishing ({reason}) for longer than \
                 {waited:?}; {fate}",
                describe(message)
            ),
        )
        .maybe_published(written),
        message,
    )
}

fn unconfirmed(waited: Duration, message: &Outgoing) -> Error {
    concerning(
        Error::new(
            ErrorKind::Timeout,
            format!(
                "publish {}: no confirm within {waited:?}; it may have been published",
                describe(message)
            ),
        )
        .maybe_published(true),
        message,
    )
}

fn explain(failure: PublishFailure, message: &Outgoing) -> Error {
    let error = match failure {
        PublishFailure::Unroutable { code, reason } => {
            let remedy = match &*message.exchange {
                "" => format!("there is no queue {:?}: declare it", message.routing_key),
                _ => "bind a queue for that key".to_owned(),
            };
            Error::new(
                ErrorKind::Unroutable,
                format!(
                    "{} reached no queue ({code} {reason}); the broker dropped it; {remedy}",
                    describe(message)
                ),
            )
        }
        PublishFailure::Rejected => Error::new(
            ErrorKind::Rejected,
            format!(
                "publish {}: the broker answered with a nack: a queue is full, or could not keep \
                 the message; another queue may have it",
                describe(message)
            ),
        )
        // One nack stands for all queues that the message was routed to.
        .maybe_published(true),
        PublishFailure::Refused(error) => error,
        PublishFailure::Lost { written, reason } => Error::new(
            ErrorKind::Lost,
            format!(
                "publish {}: the connection was lost ({reason}); it may have been published",
                describe(message)
            ),
        )
        .maybe_published(written),
    };
    concerning(error, message)
}
