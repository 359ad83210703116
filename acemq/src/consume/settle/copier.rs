//! Replacing a delivery with a copy in a dead-letter, parking or delay queue.
//!
//! The original is acknowledged only after the broker has confirmed and routed the copy. A crash in
//! between can duplicate the message, but cannot lose it. If the copy fails, a nack would bring the
//! message straight back and use up a quorum queue's delivery limit, so the discipline postpones it.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::{
    connection::ConnectionState,
    consume::{
        failures_queue::{FailuresQueue, is_reported, reported_copy},
        run::{DeadLetter, Opening, Settings, Shared, Unsettled, consumer_error},
    },
    error::{ErrorKind, Result},
    handler::{Destination, Target, copies},
    interceptor::Settlement,
    retry::RetryPolicy,
    runtime::GRACE,
    telemetry::SpanEvent,
    topology::{
        Missing, OnDemandDelayQueues, classic_fallback, dead_letter_queue, parking_queue,
        provide_for_consumer,
    },
    transport::{Outgoing, properties_frame_len},
};

/// Bounds a copy that replaces a requeue during an alarm, because a plain requeue is the fallback.
const REQUEUE_COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// Publishes a consumer's copies, and declares the queues that they go to.
pub(crate) struct Copier {
    /// It determines the delay queues.
    pub(crate) policy: RetryPolicy,
    pub(crate) on_demand: OnDemandDelayQueues,
    /// It gets a copy of each dead letter first.
    failures: Option<Arc<FailuresQueue>>,
    /// See [`FailuresQueue::copy`].
    pub(crate) max_reported_crashes: Option<u32>,
}

impl Copier {
    /// A copier without retries.
    pub(crate) fn new(failures: Option<Arc<FailuresQueue>>) -> Self {
        let (policy, on_demand) = (RetryPolicy::none(), OnDemandDelayQueues::default());
        Self { policy, on_demand, failures, max_reported_crashes: None }
    }

    /// Declares the queues before the consumer subscribes, if it declares any.
    pub(crate) async fn declare(&self, opening: Opening<'_>) -> Result<()> {
        let Opening { consumer, link, is_recovery } = opening;
        let Settings { queue, declares, .. } = &consumer.settings;
        self.on_demand.forget().await;
        // Whoever restores a lost queue also declares its dead-letter queues, maybe with another type.
        if !declares || is_recovery && matches!(link.inspect_queue(queue).await, Ok(None)) {
            return Ok(());
        }
        match self.declare_all(consumer).await {
            // RabbitMQ does not respond for a classic queue on an unresponsive node. That must not stop
            // the healthy messages. If the queue is gone, it is declared again when a copy is returned.
            Err(error)
                if is_recovery && error.kind() == ErrorKind::Timeout && error.queue().is_some() =>
            {
                tracing::warn!(
                    %queue, %error,
                    "a dead-letter, parking or delay queue is not responding; consuming anyway"
                );
                Ok(())
            }
            // Nor must a queue that only an operator can restore.
            Err(error) if is_recovery && error.kind() == ErrorKind::Refused => {
                tracing::warn!(%queue, %error, "failed messages cannot leave; consuming anyway");
                Ok(())
            }
            declared => declared,
        }
    }

    async fn declare_all(&self, Shared { processor, cx, .. }: &Shared) -> Result<()> {
        processor.declare().await?;
        let mut missing = Missing::default();
        provide_for_consumer(&cx.client, &cx.queue, &self.policy, &mut missing).await?;
        if missing.is_empty() {
            return Ok(());
        }
        let why = missing.explain(&cx.queue);
        Err(missing.annotate(consumer_error(&cx.queue, ErrorKind::Refused, "start", &why)))
    }

    /// Declares the queues again after one was deleted. Returns whether that succeeded.
    async fn redeclare(&self, consumer: &Shared) -> bool {
        let Settings { client, queue, declares, .. } = &consumer.settings;
        let recorded = client.recorded_topology();
        // The user's own exclusive queues are restored at a reconnect, which fails while the broker still
        // holds them for the old connection.
        let mut exclusive = vec![dead_letter_queue(queue), parking_queue(queue)];
        exclusive.retain(|name| recorded.declared(name).is_some_and(|spec| spec.exclusive));
        if !declares && exclusive.is_empty() {
            return false;
        }
        let declared = async {
            if *declares {
                return self.declare_all(consumer).await;
            }
            let link = client.consuming_link().await?;
            for name in &exclusive {
                recorded.restore(&*link, name).await?;
            }
            Ok(())
        };
        let Err(error) = declared.await else { return true };
        tracing::warn!(%queue, %error, "failed to redeclare the consumer's queues");
        false
    }

    /// Moves the message to the dead-letter or parking queue.
    pub(crate) async fn dead_letter(
        &self,
        delivery: Unsettled<'_>,
        letter: DeadLetter<'_>,
    ) -> Settlement {
        let (cx, Unsettled { token, received, .. }) = (delivery.cx(), delivery);
        let (reason, attempt) = (&*letter.reason, received.envelope.attempt());
        let target = match letter.settlement {
            Settlement::Parked => parking_queue(&cx.queue),
            _ => dead_letter_queue(&cx.queue),
        };
        let make = if letter.is_raw { copies::raw_with_reason } else { copies::with_reason };
        let copy = make(received, &target, reason, cx.client.frame_max());
        let settlement = self.replace(delivery, copy, reason, letter.settlement).await;
        if settlement != Settlement::Returned {
            match settlement {
                Settlement::Parked => SpanEvent::Parked { attempt, reason }.add(),
                _ => SpanEvent::DeadLettered { attempt, reason }.add(),
            }
            tracing::warn!(
                queue = %cx.queue, message_id = received.envelope.id(), target, reason,
                "a message was dead-lettered or parked"
            );
        } else if token.is_open() {
            cx.meter.set_aside_failed(&target);
            SpanEvent::SetAsideFailed { target: &target }.add();
        }
        settlement
    }

    /// Publishes the copy, and acknowledges the original once the copy is confirmed and routed.
    /// A dead letter is first reported to the failures queue.
    pub(crate) async fn replace(
        &self,
        delivery: Unsettled<'_>,
        mut copy: Outgoing,
        reason: &str,
        mut settlement: Settlement,
    ) -> Settlement {
        let (cx, Unsettled { token, received, .. }) = (delivery.cx(), delivery);
        Destination { exchange: &received.exchange, routing_key: &received.routing_key }
            .record(&mut copy.properties, cx.client.frame_max());
        let mut copy = Arc::new(copy);
        let mut failures = self.failures.as_deref().filter(|_| !is_reported(received));
        let mut has_reported = false;
        loop {
            // Such a copy can never be published, so the message would be redelivered for ever.
            if let Some(frame_max) = cx.client.frame_max()
                && properties_frame_len(&copy.properties) > frame_max
            {
                let mut target = copy.routing_key.to_string();
                if matches!(
                    settlement,
                    Settlement::Retried | Settlement::Snoozed | Settlement::InProgress
                ) {
                    (target, settlement) = (dead_letter_queue(&cx.queue), Settlement::DeadLettered);
                }
                tracing::warn!(
                    queue = %cx.queue, target, reason,
                    "a message's headers are too large to copy; dead-lettering or parking it"
                );
                copy = Arc::new(copies::oversized(received, &target, reason, frame_max));
            }
            let report = failures
                .filter(|_| matches!(settlement, Settlement::DeadLettered | Settlement::Rejected))
                .and_then(|failures| {
                    failures.copy(received, &copy, self.max_reported_crashes, cx.client.frame_max())
                })
                .map(Arc::new);
            let next = report.as_ref().unwrap_or(&copy);
            let target = &*next.routing_key;
            let published = tokio::select! {
                biased;
                () = cx.lifecycle.abort.cancelled() => return delivery.requeue(),
                published = self.publish(delivery, next, settlement) => published,
            };
            let error = match published {
                Ok(true) => {
                    cx.pacing.succeeded(&Target::queue(target));
                    if report.is_none() {
                        return token.ack(settlement);
                    }
                    (failures, has_reported) = (None, true);
                    continue;
                }
                Ok(false) => return Settlement::Returned,
                Err(error) => error,
            };
            let failure = format!("cannot copy one to {target:?}: {error}");
            let wait = cx.publish_failed(&Target::queue(target), failure);
            tracing::warn!(
                queue = %cx.queue, target, %error,
                "failed to publish a message's copy; trying again within {wait:?}"
            );
            let tries_again = if has_reported {
                // Marked before any wait. A shutdown would requeue the original, whose handler would run
                // again although its failure has been reported.
                let marked = reported_copy(received, &copy, &cx.queue);
                !requeue_as(delivery, marked).await && delivery.keep_for(wait).await
            } else {
                delivery.consumer.discipline.postpone(delivery, wait, Some(error.kind())).await
            };
            if !tries_again {
                return Settlement::Returned;
            }
        }
    }

    /// Returns `false` without publishing if the broker has taken the original back, because the
    /// copy would duplicate it.
    async fn publish(
        &self,
        Unsettled { consumer, token, .. }: Unsettled<'_>,
        copy: &Arc<Outgoing>,
        settlement: Settlement,
    ) -> Result<bool> {
        let cx = &consumer.cx;
        if !token.is_open() {
            return Ok(false);
        }
        let is_unroutable = |sent: &Result<()>| {
            sent.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unroutable)
        };
        let mut sent = cx.client.publish(Arc::clone(copy)).await;
        let is_delayed = matches!(settlement, Settlement::Retried | Settlement::Snoozed)
            && copy.routing_key != *cx.queue;
        // The queue may have been deleted since this consumer declared it.
        if is_unroutable(&sent) {
            if is_delayed {
                cx.meter.delay_queue_missing(&copy.routing_key);
                SpanEvent::DelayQueueMissing { delay_queue: &copy.routing_key }.add();
                self.on_demand.redeclare(&cx.client, &cx.queue, &copy.routing_key).await;
            }
            if self.redeclare(consumer).await {
                if !token.is_open() {
                    return Ok(false);
                }
                sent = cx.client.publish(Arc::clone(copy)).await;
            }
        }
        // A consumer that may not declare can have only a classic delay queue. This is decided for each
        // message, so that the quorum queue is used as soon as someone declares it.
        if is_unroutable(&sent)
            && is_delayed
            && let Some(classic) = classic_fallback(&copy.routing_key)
        {
            let copy = Outgoing { routing_key: (&*classic).into(), ..Outgoing::clone(copy) };
            let fallback = cx.client.publish(Arc::new(copy)).await;
            sent = fallback.inspect(|()| cx.meter.delayed(&cx.queue, &classic)).or(sent);
        } else if is_delayed && sent.is_ok() {
            cx.meter.delayed(&cx.queue, &copy.routing_key);
        }
        sent.map(|()| true)
    }
}

/// Replaces the message with a `copy` for its own queue. Returns `false` if that failed.
pub(crate) async fn requeue_as(delivery: Unsettled<'_>, copy: Outgoing) -> bool {
    let (cx, token) = (delivery.cx(), delivery.token);
    let bound = if cx.lifecycle.abort.is_cancelled() { GRACE } else { REQUEUE_COPY_TIMEOUT };
    let give_up = async {
        sleep(bound).await;
        // A copy that is only waiting for its turn will arrive, so a requeue would duplicate it.
        let mut publishing = cx.client.publishing();
        let blocked = publishing.wait_for(|state| matches!(state, ConnectionState::Blocked(_)));
        cx.lifecycle.abort.run_until_cancelled(blocked).await;
    };
    // During a resource alarm the copy would block, and might later duplicate the requeued original.
    let is_copied = token.is_open()
        && !cx.client.is_blocked()
        && tokio::select! {
            biased;
            published = cx.client.publish(Arc::new(copy)) => published.is_ok(),
            () = give_up => false,
        };
    if is_copied {
        token.ack(Settlement::Returned);
    }
    is_copied
}
