//! A consumer's task. It applies the desired state, subscribes again after a loss, and drains.
//!
//! A consumer that has lost its channel, its queue or a permission is `Recovering`, and tries to
//! subscribe again at least every 10 seconds. Other consumers continue. Its running handlers finish and
//! are counted as `returned`, so without an inbox or ordering, one may still be running when its message
//! arrives again. A retry, dead letter or pipeline output that was published just before the loss can
//! exist twice, because its original is redelivered.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::time::{Instant, timeout_at};

use super::{
    control::DesiredState,
    dispatch::{Admission, Task},
    shared::{Opening, Shared, Watcher},
    subscription::{Lost, Subscribed},
};
use crate::{
    connection::ResubscribeBackoff,
    error::{ErrorKind, Result},
    handler::{ConsumerState, count},
    transport::{ConsumeEnd, Order, QueueType},
};

/// The shortest `consumer_timeout` that RabbitMQ supports. A cancel sooner after a delivery has
/// another cause, such as a queue that was deleted and declared again.
const MIN_ACK_TIMEOUT: Duration = Duration::from_secs(60);

impl Shared {
    /// Starts the supervisor.
    pub(crate) fn spawn_supervisor(self: &Arc<Self>, open: Option<Subscribed>) {
        self.is_supervised.store(true, Relaxed);
        let ended = Arc::clone(self);
        self.cx.lifecycle.spawn(Arc::clone(self).supervise(open), move || {
            ended.cx.state.send_replace(ConsumerState::Closed);
            ended.control.ended();
            if let Some(reader) = ended.settings.feed.reader() {
                reader.end();
            }
        });
    }

    async fn supervise(self: Arc<Self>, mut open: Option<Subscribed>) {
        let mut changes = self.watch();
        let mut last_loss = None;
        while !self.cx.lifecycle.is_closing() {
            let desired = changes.current();
            self.prefetch.store(desired.prefetch, Relaxed);
            if desired.suspended.is_none() {
                self.cx.unsubscribing.send_if_modified(std::mem::take);
            }
            let intake = match (open.take(), &desired.suspended) {
                (Some(subscribed), _) => {
                    self.discipline.apply(&self, subscribed, &desired, &mut changes).await
                }
                (None, None) => Ok(self.recover(&mut changes, last_loss.take()).await),
                (None, Some(_)) => Ok(None),
            };
            match intake {
                Ok(subscribed) => open = subscribed,
                Err(lost) => self.record_loss(last_loss.insert(lost)),
            }
            if let Some(state) = &desired.suspended {
                self.interrupt_waits_of_paused_client();
                self.cx.state.send_replace(state.clone());
                self.control.applied(&desired);
                changes.changed().await;
            }
        }
        let order = self.discipline.drain(&self, open.as_mut()).await;
        self.close_channel(open, order).await;
        self.dispatcher.clear();
    }

    /// A paused client is about to stop, so its messages must not sit out their waits in the consumer.
    fn interrupt_waits_of_paused_client(&self) {
        let interrupts = self.cx.client.is_paused();
        let set =
            |unsubscribing: &mut bool| std::mem::replace(unsubscribing, interrupts) != interrupts;
        self.cx.unsubscribing.send_if_modified(set);
    }

    /// Reports that the broker delivers as `desired`.
    pub(crate) fn report_receiving(&self, desired: &DesiredState) {
        if let Some(reader) = self.settings.feed.reader() {
            reader.open();
        }
        self.cx.set_receiving();
        self.control.applied(desired);
    }

    /// Cancels the subscription, and takes the deliveries that no worker has started, in order. The
    /// caller has to requeue them, even if the cancel has failed.
    pub(crate) async fn unsubscribe(
        &self,
        subscribed: &mut Subscribed,
        deadline: Instant,
    ) -> (VecDeque<Task>, Result<(), Lost>) {
        let settler = subscribed.channel.settler();
        let mut tasks = self.dispatcher.take_waiting();
        let arrived = |delivery| {
            tasks.push_back(Task::new(delivery, Arc::clone(&settler), Admission::Unordered));
        };
        let cancelled = subscribed.cancel(deadline, arrived).await;
        (tasks, cancelled)
    }

    /// Requeues the deliveries that wait for the reader of `deliveries()`, and returns whether there were
    /// any. They are older than the dispatcher's, so call this first.
    pub(crate) fn withdraw_unread(&self) -> bool {
        self.settings.feed.reader().is_some_and(|reader| reader.withdraw())
    }

    fn record_loss(&self, Lost { end, ack_timeout }: &Lost) {
        // A cancel has other possible causes, which `resubscribe` rules out first.
        if let Some(timeout) = ack_timeout.filter(|_| *end != ConsumeEnd::CancelledByBroker) {
            self.cx.cancel_handlers_after(timeout);
        }
        self.dispatcher.clear();
        self.withdraw_unread();
        count(&self.cx.counters.losses);
        let reason = end.to_string();
        tracing::warn!(queue = %self.cx.queue, %reason, "the consumer lost its channel");
        self.cx.state.send_replace(ConsumerState::Recovering { attempt: 1, reason });
    }

    /// Subscribes again. Returns `None` if the consumer is closed or suspended first.
    async fn recover(&self, changes: &mut Watcher<'_>, loss: Option<Lost>) -> Option<Subscribed> {
        let mut resubscribe = pin!(self.resubscribe(loss));
        loop {
            tokio::select! {
                biased;
                () = self.cx.lifecycle.closing.cancelled() => return None,
                subscribed = &mut resubscribe => return Some(subscribed),
                () = changes.changed() => {}
            }
            let desired = changes.current();
            if desired.suspended.is_some() {
                return None;
            }
            // The caller of `set_prefetch` must not wait for an outage. The next attempt uses its value.
            if matches!(*self.cx.state.borrow(), ConsumerState::Recovering { .. }) {
                self.control.applied(&desired);
            }
        }
    }

    async fn resubscribe(&self, loss: Option<Lost>) -> Subscribed {
        let cx = &self.cx;
        let _recovering = cx.client.recovering();
        let mut backoff = ResubscribeBackoff::new(&cx.client);
        if let Some(Lost { end: ConsumeEnd::CancelledByBroker, ack_timeout }) = loss {
            // The queue may be in the middle of its deletion. On RabbitMQ 4.0.5, accessing a quorum queue
            // then closes the whole connection (541).
            backoff.pause().await;
            if let Some(timeout) = ack_timeout
                && self.may_have_timed_out().await
            {
                cx.cancel_handlers_after(timeout.max(MIN_ACK_TIMEOUT));
            }
        }
        let mut attempt = 1_u32;
        loop {
            let desired = self.watch().current();
            let error = match self.subscribe(desired.prefetch).await {
                Ok(subscribed) => {
                    tracing::info!(queue = %cx.queue, attempt, "consuming again");
                    return subscribed;
                }
                Err(error) => error,
            };
            tracing::warn!(queue = %cx.queue, attempt, %error, "failed to resubscribe");
            attempt = attempt.saturating_add(1);
            cx.state.send_replace(ConsumerState::Recovering { attempt, reason: error.to_string() });
            // This releases a caller of `resume`, which reads the error from the state.
            self.control.applied(&desired);
            backoff.pause().await;
        }
    }

    /// The broker also cancels the consumers of a queue that is deleted or down. Only an available
    /// quorum queue cancels one for a timeout.
    async fn may_have_timed_out(&self) -> bool {
        let Ok(link) = self.cx.client.consuming_link().await else { return false };
        // Unlike a lookup, this probe fails while the queue is down.
        matches!(link.queue_type(&self.cx.queue).await, Ok(Some(QueueType::Quorum) | None))
    }

    pub(crate) async fn subscribe(&self, prefetch: u16) -> Result<Subscribed> {
        let client = &self.cx.client;
        let link = client.consuming_link().await?;
        // The broker deletes an exclusive or auto-delete queue with its last consumer.
        client.recorded_topology().restore(&*link, &self.cx.queue).await?;
        let is_recovery = self.is_supervised.load(Relaxed);
        if is_recovery
            && self.settings.declares
            && let Some(failures) = &self.settings.reads_failures
        {
            failures.restore(client, &*link).await?;
        }
        let opening = Opening { consumer: self, link: &*link, is_recovery };
        let arguments = self.discipline.prepare(opening).await?;
        Subscribed::open(&self.settings, &*link, prefetch, arguments).await
    }

    /// Starts no more handlers, and waits for the running ones until the shutdown's deadline.
    ///
    /// The subscription stays meanwhile. A cancel would let another consumer start on later messages,
    /// before the ones that wait here are requeued.
    pub(crate) async fn drain(&self) {
        self.dispatcher.stop();
        if let Some(reader) = self.settings.feed.reader() {
            reader.end();
        }
        self.cx.drain().await;
    }

    /// Closes the channel of a drained consumer, which requeues the unstarted deliveries in order.
    async fn close_channel(&self, open: Option<Subscribed>, order: Order) {
        let Some(Subscribed { channel, .. }) = open else { return };
        match timeout_at(self.cx.lifecycle.cleanup_deadline(), channel.close_ordered(order)).await {
            Ok(Ok(())) => {}
            // Redelivery after a lost connection is expected, so the close does not fail.
            Ok(Err(error)) if error.kind() != ErrorKind::Timeout => {
                tracing::warn!(queue = %self.cx.queue, %error, "handled messages may be redelivered");
            }
            Ok(Err(_)) | Err(_) => self.flush_timed_out.store(true, Relaxed),
        }
    }
}
