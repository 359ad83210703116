//! Publishes a finished message on the publishing connection.
//!
//! The stages are: acquire a permit, get a link, wait while it is blocked, write, and wait for the
//! confirm. Each wait is boxed, so that a message which meets none does not reserve room for it.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    Client,
    deadlines::{BlockedDeadline, ConfirmDeadline, Sender, WaitBudget},
};
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{
        ConfirmSender, Link, LinkState, MemoryBroker, Outgoing, Publish, PublishFailure, stall,
    },
};

impl Client {
    /// The broker that receives the messages, if it runs in this process.
    pub(crate) fn memory_broker(&self) -> Option<MemoryBroker> {
        self.0.transport.memory_broker()
    }

    /// How long to wait before trying again. It is `wait`, unless a memory broker injects faults.
    pub(crate) fn wait_after_fault(&self, wait: Duration) -> Duration {
        self.memory_broker().map_or(wait, |broker| broker.shorten(wait))
    }

    /// Publishes a message and waits for its confirm.
    ///
    /// The permit is held until the broker answers, even if this future is dropped. A message that
    /// was not written when its link ended is resent on the next one.
    pub(crate) async fn publish(&self, message: Arc<Outgoing>) -> Result<()> {
        self.start_publish(message, &mut WaitBudget::default()).await?.confirmed().await
    }

    /// Like [`publish`](Self::publish), for a message that the application sends.
    pub(crate) async fn publish_for_user(&self, message: Arc<Outgoing>) -> Result<()> {
        self.start_publish(message, &mut WaitBudget::user()).await?.confirmed().await
    }

    /// Queues a message for writing. Successive calls keep their order, so await these in sequence
    /// and the confirms concurrently.
    pub(crate) async fn start_publish(
        &self,
        message: Arc<Outgoing>,
        budget: &mut WaitBudget,
    ) -> Result<PendingConfirm> {
        let options = self.options();
        let confirm_timeout = budget.allow(options.confirm_timeout);
        let started = async {
            let mut blocked = budget.blocked_deadline(options.blocked_timeout);
            let bound = ConfirmDeadline::new(confirm_timeout, budget.sender);
            let permit = self.acquire_permit(&message, bound, &mut blocked).await?;
            let deadline = Instant::now() + confirm_timeout;
            self.write(message, budget.sender, permit, deadline, blocked).await
        }
        .await;
        budget.is_exhausted = started.is_err();
        started
    }

    async fn write(
        &self,
        message: Arc<Outgoing>,
        sender: Sender,
        permit: OwnedSemaphorePermit,
        mut deadline: Instant,
        mut blocked: BlockedDeadline,
    ) -> Result<PendingConfirm> {
        let link = match self.0.publishing.current() {
            Some(link) => link,
            None => {
                let link = Box::pin(self.0.publishing.link(deadline)).await;
                link.map_err(|error| unpublished(error.kind(), &error, &message))?
            }
        };
        if link.is_blocked() {
            Box::pin(self.wait_while_blocked(&*link, &mut blocked, &message)).await?;
            deadline = Instant::now() + self.options().confirm_timeout;
        }
        let (answer, confirm) = oneshot::channel();
        let answer = ConfirmSender { sender: answer, permit: Some(permit) };
        link.publish(Publish::new(Arc::clone(&message), answer));
        Ok(PendingConfirm {
            client: self.clone(),
            message,
            sender,
            link,
            confirm,
            deadline,
            blocked,
        })
    }

    async fn acquire_permit(
        &self,
        message: &Arc<Outgoing>,
        bound: ConfirmDeadline,
        blocked: &mut BlockedDeadline,
    ) -> Result<OwnedSemaphorePermit> {
        match Arc::clone(&self.0.permits).try_acquire_owned() {
            Ok(permit) => Ok(permit),
            Err(_) => Box::pin(self.wait_for_permit(message, bound, blocked)).await,
        }
    }

    /// A blocked connection returns no permits, so `blocked` applies then instead of `bound`.
    async fn wait_for_permit(
        &self,
        message: &Arc<Outgoing>,
        mut bound: ConfirmDeadline,
        blocked: &mut BlockedDeadline,
    ) -> Result<OwnedSemaphorePermit> {
        let options = self.options();
        let blocked_link = || self.0.publishing.current().filter(|link| link.is_blocked());
        // A single future keeps this message's place in the semaphore's queue.
        let mut acquire = pin!(Arc::clone(&self.0.permits).acquire_owned());
        let acquired = loop {
            if let Some(link) = blocked_link() {
                tokio::select! {
                    biased;
                    acquired = &mut acquire => break Ok(acquired),
                    unblocked = self.wait_while_blocked(&*link, blocked, message) => unblocked?,
                }
            }
            let acquired = timeout_at(bound.restart(), &mut acquire).await;
            if acquired.is_ok() {
                break acquired;
            }
            if blocked_link().is_some() {
                continue;
            }
            let link = self.0.publishing.current();
            if !link.is_some_and(|link| bound.extend(&*link, message)) {
                break acquired;
            }
        };
        match acquired {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(unpublished(ErrorKind::Closed, &"the client is closed", message)),
            Err(_) => Err(with_message_context(
                Error::new(
                    ErrorKind::Timeout,
                    format!(
                        "cannot publish {}: {} publishes are already waiting for a confirm and none \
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

    async fn wait_while_blocked(
        &self,
        link: &dyn Link,
        blocked: &mut BlockedDeadline,
        message: &Outgoing,
    ) -> Result<()> {
        let mut states = link.state();
        let LinkState::Blocked { reason, since } = states.borrow().clone() else { return Ok(()) };
        let unblocked = states.wait_for(|state| !matches!(state, LinkState::Blocked { .. }));
        if timeout_at(blocked.until(since), unblocked).await.is_err() {
            return Err(blocked_error(&reason, self.options().blocked_timeout, false, message));
        }
        Ok(())
    }
}

/// A message that is queued for writing or written. Dropping this does not cancel the publish.
pub(crate) struct PendingConfirm {
    client: Client,
    message: Arc<Outgoing>,
    sender: Sender,
    link: Arc<dyn Link>,
    confirm: oneshot::Receiver<Result<(), PublishFailure>>,
    /// Until then, an unwritten message is resent on a new link.
    deadline: Instant,
    blocked: BlockedDeadline,
}

impl PendingConfirm {
    /// Waits for the confirm, across reconnects while the message is unwritten.
    pub(crate) async fn confirmed(mut self) -> Result<()> {
        loop {
            match self.wait_for_confirm().await? {
                Ok(()) => return Ok(()),
                Err(PublishFailure::Lost { written: false, reason }) => {
                    self = Box::pin(self.resend(&reason)).await?;
                }
                Err(failure) => return Err(failure_error(failure, &self.message)),
            }
        }
    }

    /// Queues an unwritten message on the next link.
    async fn resend(self, reason: &str) -> Result<Self> {
        if Instant::now() >= self.deadline {
            let why = format!("the connection was lost ({reason})");
            return Err(unpublished(ErrorKind::Lost, &why, &self.message));
        }
        let Self { client, message, sender, link, deadline, mut blocked, .. } = self;
        client.0.publishing.wait_for_replacement(&link, deadline).await;
        let bound = ConfirmDeadline::new(client.options().confirm_timeout, sender);
        let permit = client.acquire_permit(&message, bound, &mut blocked).await?;
        client.write(message, sender, permit, deadline, blocked).await
    }

    /// Waits on the current link. While that is blocked, the blocked timeout replaces the confirm
    /// timeout.
    async fn wait_for_confirm(&mut self) -> Result<Result<(), PublishFailure>> {
        let Self { client, message, sender, link, confirm, blocked, .. } = self;
        let confirm_timeout = client.options().confirm_timeout;
        let mut states = link.state();
        let mut restarted = false;
        let mut deadline = ConfirmDeadline::new(confirm_timeout, *sender);
        loop {
            let confirm_by = deadline.restart();
            let (blocked_reason, bound) = match &*states.borrow_and_update() {
                LinkState::Blocked { reason, since } => {
                    (Some(reason.clone()), blocked.until(*since))
                }
                LinkState::Open | LinkState::Ended(_) => (None, confirm_by),
            };
            tokio::select! {
                biased;
                answered = &mut *confirm => {
                    return Ok(answered.unwrap_or_else(|_| {
                        let reason = "the link was dropped".to_owned();
                        Err(PublishFailure::Lost { written: true, reason })
                    }));
                }
                Ok(()) = states.changed() => {}
                () = sleep_until(bound) => {
                    if blocked_reason.is_none() && deadline.extend(&**link, message) {
                        continue;
                    }
                    // A stalled runtime may have kept the message from being sent.
                    if !restarted && bound.elapsed() > stall::LATE {
                        restarted = true;
                        continue;
                    }
                    return Err(match blocked_reason {
                        Some(reason) => {
                            blocked_error(&reason, client.options().blocked_timeout, true, message)
                        }
                        None => unconfirmed(confirm_timeout, message),
                    });
                }
            }
        }
    }
}

fn describe(message: &Outgoing) -> String {
    format!(
        "message {} to exchange \"{}\" with key \"{}\"",
        message.properties.message_id.as_deref().unwrap_or("without id"),
        message.exchange,
        message.routing_key
    )
}

fn with_message_context(error: Error, message: &Outgoing) -> Error {
    let error = error.with_exchange(&*message.exchange).with_routing_key(&*message.routing_key);
    match message.properties.message_id.as_deref() {
        Some(id) => error.with_message_id(id),
        None => error,
    }
}

/// An error for a message that was never written.
fn unpublished(kind: ErrorKind, why: &dyn fmt::Display, message: &Outgoing) -> Error {
    let text = format!("cannot publish {}: {why}; it was not published", describe(message));
    with_message_context(Error::new(kind, text), message)
}

fn blocked_error(reason: &str, waited: Duration, written: bool, message: &Outgoing) -> Error {
    let outcome = if written { "it may have been published" } else { "it was not published" };
    with_message_context(
        Error::new(
            ErrorKind::Blocked,
            format!(
                "cannot publish {}: the broker has paused publishing ({reason}) for longer than \
                 {waited:?}; {outcome}",
                describe(message)
            ),
        )
        .maybe_published(written),
        message,
    )
}

fn unconfirmed(waited: Duration, message: &Outgoing) -> Error {
    with_message_context(
        Error::new(
            ErrorKind::Timeout,
            format!(
                "cannot publish {}: no confirm within {waited:?}; it may have been published",
                describe(message)
            ),
        )
        .maybe_published(true),
        message,
    )
}

fn failure_error(failure: PublishFailure, message: &Outgoing) -> Error {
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
                "cannot publish {}: the broker answered with a nack: a queue is full, or could not keep \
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
                "cannot publish {}: the connection was lost ({reason}); it may have been published",
                describe(message)
            ),
        )
        .maybe_published(written),
    };
    with_message_context(error, message)
}
