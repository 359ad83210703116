//! A consumer's task: it dispatches deliveries, applies the desired state, resubscribes and drains.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    task::Poll,
};

use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use super::{
    control::DesiredState, dispatch::Task, order::OrderKey, subscription::Subscribed,
    worker::Workers,
};
use crate::{
    connection::ResubscribeBackoff,
    error::{ErrorKind, Result},
    handler::{ConsumerState, Verdict, count},
    transport::{ConsumeEnd, ConsumeEvent, Delivery, Settler},
};

type Desired = watch::Receiver<DesiredState>;

pub(super) struct Supervisor(pub(super) Arc<Workers>);

impl Supervisor {
    pub(super) async fn run(self, mut open: Option<Subscribed>) {
        let Workers { cx, control, .. } = &*self.0;
        let mut changes = control.subscribe();
        let mut was_cancelled = false;
        while !cx.lifecycle.is_closing() {
            let desired = changes.borrow_and_update().clone();
            if let Some(subscribed) = open.take() {
                open = self.reconcile(subscribed, &desired).await;
            }
            if desired.is_suspended() {
                let halted = desired.halted.as_ref().map(|halt| halt.state());
                cx.state.send_replace(halted.unwrap_or(ConsumerState::Paused));
                control.applied(&desired);
                cx.lifecycle.unless_closing(changes.changed()).await;
                continue;
            }
            let Some(subscribed) = &mut open else {
                open = self.recover(&mut changes, std::mem::take(&mut was_cancelled)).await;
                continue;
            };
            cx.state.send_replace(ConsumerState::Receiving);
            control.applied(&desired);
            if let Err(end) = self.pump(subscribed, &mut changes).await {
                open = None;
                was_cancelled = end == ConsumeEnd::CancelledByBroker;
                self.lost(end.to_string());
            }
        }
        self.drain(open).await;
    }

    /// Applies the desired state to a subscription. Returns `None` if its channel is gone.
    async fn reconcile(
        &self,
        mut subscribed: Subscribed,
        desired: &DesiredState,
    ) -> Option<Subscribed> {
        let Workers { cx, settings, .. } = &*self.0;
        let is_resized = subscribed.prefetch != desired.prefetch;
        if settings.is_ordered() && (desired.is_suspended() || is_resized) {
            return self.close_ordered(subscribed).await;
        }
        let applied = match (subscribed.paused, desired.is_suspended()) {
            (false, true) => {
                let deadline = Instant::now() + cx.client.options().connect_timeout;
                self.cancel_and_requeue(&mut subscribed, deadline).await
            }
            (true, false) => subscribed.channel.resume(desired.prefetch).await,
            (false, false) if is_resized => subscribed.channel.set_prefetch(desired.prefetch).await,
            _ => return Some(subscribed),
        };
        if let Err(error) = applied {
            self.lost(error.to_string());
            return None;
        }
        Some(Subscribed {
            paused: desired.is_suspended(),
            prefetch: desired.prefetch,
            ..subscribed
        })
    }

    /// Stops deliveries and requeues those that no handler has started.
    async fn cancel_and_requeue(
        &self,
        subscribed: &mut Subscribed,
        deadline: Instant,
    ) -> Result<()> {
        let mut tags: Vec<_> =
            self.0.dispatcher.take_ready().into_iter().map(|task| task.delivery.tag).collect();
        let cancelled = subscribed.cancel(deadline, |delivery| tags.push(delivery.tag)).await;
        let settler = subscribed.channel.settler();
        for tag in tags {
            settler.nack(tag, true);
        }
        cancelled
    }

    /// Closes an ordered consumer's channel after its handlers have finished, so that no other
    /// consumer starts later messages early. Returns the subscription if shutdown begins first.
    async fn close_ordered(&self, subscribed: Subscribed) -> Option<Subscribed> {
        let Workers { cx, settings, dispatcher, .. } = &*self.0;
        dispatcher.clear();
        cx.unsubscribing.send_replace(true);
        cx.tasks.close();
        let finished = cx.lifecycle.unless_closing(cx.tasks.wait()).await;
        cx.tasks.reopen();
        cx.unsubscribing.send_replace(false);
        if finished.is_none() {
            return Some(subscribed);
        }
        if let Err(error) = subscribed.channel.close_ordered(settings.is_single_active()).await {
            tracing::warn!(queue = %cx.queue, %error, "handled messages may be redelivered");
        }
        // A key may have halted meanwhile.
        dispatcher.clear();
        None
    }

    fn lost(&self, reason: String) {
        let Workers { cx, dispatcher, .. } = &*self.0;
        dispatcher.clear();
        count(&cx.counters.losses);
        tracing::warn!(queue = %cx.queue, %reason, "the consumer lost its channel");
        cx.state.send_replace(ConsumerState::Recovering { attempt: 1, reason });
    }

    /// Resubscribes. Returns `None` if the consumer is closed or suspended first.
    async fn recover(&self, changes: &mut Desired, was_cancelled: bool) -> Option<Subscribed> {
        let mut resubscribe = pin!(self.resubscribe(was_cancelled));
        loop {
            tokio::select! {
                biased;
                () = self.0.cx.lifecycle.closing.cancelled() => return None,
                subscribed = &mut resubscribe => return Some(subscribed),
                Ok(()) = changes.changed() => {
                    let desired = changes.borrow_and_update().clone();
                    if desired.is_suspended() {
                        return None;
                    }
                    // The next attempt uses it.
                    self.0.control.applied(&desired);
                }
            }
        }
    }

    async fn resubscribe(&self, was_cancelled: bool) -> Subscribed {
        let Workers { cx, settings, processor, control, .. } = &*self.0;
        let mut backoff = ResubscribeBackoff::new(&cx.client);
        if was_cancelled {
            // The queue is being deleted. Asking RabbitMQ 4.0.5 for a quorum queue at that moment
            // closes the whole connection (541).
            backoff.pause().await;
        }
        let mut attempt = 1_u32;
        loop {
            let desired = control.desired();
            let error = match Subscribed::open(settings, &**processor, desired.prefetch, true).await
            {
                Ok(subscribed) => {
                    tracing::info!(queue = %cx.queue, attempt, "consuming again");
                    return subscribed;
                }
                Err(error) => error,
            };
            tracing::warn!(queue = %cx.queue, attempt, %error, "failed to resubscribe");
            attempt = attempt.saturating_add(1);
            cx.state.send_replace(ConsumerState::Recovering { attempt, reason: error.to_string() });
            // `resume` reads the error from the state.
            control.applied(&desired);
            backoff.pause().await;
        }
    }

    /// Dispatches deliveries until the desired state changes, shutdown begins or the channel ends.
    async fn pump(
        &self,
        subscribed: &mut Subscribed,
        changes: &mut Desired,
    ) -> Result<(), ConsumeEnd> {
        let Subscribed { channel, unkeyed, .. } = subscribed;
        let settler = channel.settler();
        let mut changed = pin!(self.0.cx.lifecycle.unless_closing(changes.changed()));
        // The channel is read while all handlers are busy, so that its end is noticed at once. The
        // prefetch bounds the backlog.
        loop {
            let event = tokio::select! {
                biased;
                _ = &mut changed => return Ok(()),
                event = poll_fn(|context| match unkeyed.take() {
                    Some(delivery) => Poll::Ready(ConsumeEvent::Delivery(delivery)),
                    None => channel.poll_next(context),
                }) => event,
            };
            let delivery = match event {
                ConsumeEvent::Delivery(delivery) => delivery,
                ConsumeEvent::Ended(end) => return Err(end),
            };
            let key = match self.0.settings.ordered_by.as_ref().map(|by| by.key(&delivery)) {
                None => OrderKey::Unordered,
                Some(Some(key)) => key,
                Some(None) => tokio::select! {
                    biased;
                    key = self.payload_key(&delivery, &*settler) => key,
                    _ = &mut changed => {
                        *unkeyed = Some(delivery);
                        return Ok(());
                    }
                },
            };
            let settler = Arc::clone(&settler);
            self.0.spawn(self.0.dispatcher.add(Task { delivery, settler, key }));
        }
    }

    /// Reads the ordering key from the payload. A transient failure holds up all later deliveries,
    /// because they may have the same key.
    async fn payload_key(&self, delivery: &Delivery, settler: &dyn Settler) -> OrderKey {
        let received = self.0.read(delivery.clone());
        let mut backoff = ResubscribeBackoff::new(&self.0.cx.client);
        while settler.is_open() {
            match self.0.processor.order_key(&received).await {
                Ok(Some(key)) => return OrderKey::Key(key.into()),
                Err(Verdict::Rejected(reason)) => return OrderKey::Invalid(reason),
                Err(Verdict::Failed(reason)) => tracing::warn!(
                    queue = %received.queue, message_id = received.envelope.id(), reason,
                    "cannot read a message's ordering key yet; later messages are waiting"
                ),
                // Its attempt fails to decode it too, and parks it.
                Ok(None) | Err(_) => break,
            }
            backoff.pause().await;
        }
        OrderKey::Unordered
    }

    /// Requeues unstarted deliveries, waits for the handlers and flushes their settlements. An
    /// ordered consumer requeues only by closing its channel.
    async fn drain(&self, mut open: Option<Subscribed>) {
        let Workers { cx, settings, dispatcher, flush_timed_out, .. } = &*self.0;
        dispatcher.stop();
        if let Some(subscribed) = open.as_mut().filter(|it| !it.paused && !settings.is_ordered())
            && let Err(error) = self.cancel_and_requeue(subscribed, cx.lifecycle.deadline()).await
        {
            tracing::debug!(%error, "failed to cancel the consumer; closing its channel instead");
        }
        cx.drain().await;
        if let Some(Subscribed { channel, .. }) = open {
            let close = match settings.is_ordered() {
                true => channel.close_ordered(settings.is_single_active()),
                false => channel.close(),
            };
            match timeout_at(cx.lifecycle.cleanup_deadline(), close).await {
                Ok(Ok(())) => {}
                // Redelivery after a lost connection is ordinary, and no failure of the close.
                Ok(Err(error)) if error.kind() != ErrorKind::Timeout => {
                    tracing::warn!(queue = %cx.queue, %error, "handled messages may be redelivered");
                }
                Ok(Err(_)) | Err(_) => flush_timed_out.store(true, Ordering::Relaxed),
            }
        }
        dispatcher.clear();
    }
}
