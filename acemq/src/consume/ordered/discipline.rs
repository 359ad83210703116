//! The state of an ordered consumer, and its answers to the run loop.

use std::{
    future::pending,
    pin::pin,
    sync::{Arc, Once},
};

use tokio::sync::{OnceCell, Semaphore, watch};

use super::{
    handover::Handover,
    key::{OrderedBy, warn_if_keyless},
    redeliveries::{Activity, Redeliveries},
};
use crate::{
    consume::{
        run::{
            Decision, DesiredState, Discipline, Halt, Intake, Opening, Shared, Subscribed, Task,
            Unsettled, Watcher,
        },
        settle::{Copier, Held, Holding},
    },
    envelope::Headers,
    error::Result,
    handler::{Ended, Hold, OnFailure},
    runtime::{Condition, Report},
    transport::Order,
    util::{BoxFuture, sync::Mutex},
};

/// The consumers of all partitions have clones.
#[derive(Clone)]
pub(crate) struct OrderedSettings {
    pub(crate) by: OrderedBy,
    pub(crate) on_failure: OnFailure,
    /// `None` if it rejects its dead letters.
    pub(crate) copier: Option<Arc<Copier>>,
    /// Set for a partition of [`Client::partitions`](crate::Client::partitions), to what is known about its
    /// queue. It halts as a whole, so that another process can take it.
    pub(crate) partition: Option<Order>,
    /// Set if messages without an ordering key would defeat the concurrency or the batches.
    pub(crate) keyless_warning: Option<Arc<Once>>,
    /// Partitions take turns to move, so that all of them need only one more channel.
    pub(crate) spare_channel: Arc<Semaphore>,
}

pub(crate) struct Ordered {
    pub(super) settings: OrderedSettings,
    suspension: watch::Sender<Suspension>,
    /// Whether the queue has a single active consumer and no delivery limit. Asked when needed.
    may_hand_over: OnceCell<bool>,
    pub(super) redeliveries: Redeliveries,
    /// That of the current channel.
    pub(super) activity: Mutex<Arc<Activity>>,
}

/// Why the consumer has left its queue by itself.
#[derive(Clone, Default)]
struct Suspension {
    /// The failure that has halted a partition.
    halted: Option<Arc<Halt>>,
    handover: Option<Arc<Handover>>,
}

impl Ordered {
    pub(crate) fn new(settings: OrderedSettings) -> Self {
        let (suspension, may_hand_over, redeliveries, activity) = Default::default();
        Self { settings, suspension, may_hand_over, redeliveries, activity }
    }

    /// Ends the halt of a partition.
    pub(crate) fn resume(&self, consumer: &Arc<Shared>) {
        if self.settings.partition.is_none() {
            return;
        }
        self.suspension.send_modify(|suspension| suspension.halted = None);
        // The partition may not have closed its channel yet, which would have cleared these.
        for halted in consumer.dispatcher.halted() {
            consumer.resume_key(&halted.key);
        }
    }

    /// Why the prefetch cannot change from `current` to `wanted`.
    pub(crate) fn refuse_prefetch(&self, current: u16, wanted: u16) -> Option<&'static str> {
        if self.settings.partition.is_some() {
            return Some("a partition needs the same prefetch in every process");
        }
        (wanted < current).then_some(
            "a smaller prefetch could reorder messages; drain the queue and start a new consumer",
        )
    }

    pub(super) fn has_handed_over(&self) -> bool {
        self.suspension.borrow().handover.is_some()
    }

    fn order(&self) -> Order {
        self.settings.partition.unwrap_or(Order::Required)
    }

    /// Dispatches deliveries by their keys, until the desired state changes or the partition has to move.
    async fn pump(
        &self,
        consumer: &Arc<Shared>,
        mut subscribed: Subscribed,
        changes: &mut Watcher<'_>,
    ) -> Intake {
        let settler = subscribed.channel.settler();
        let activity = Arc::clone(&self.activity.lock());
        let mut give_way = pin!(activity.give_way.notified());
        let mut changed = pin!(changes.changed());
        loop {
            let mut delivery = tokio::select! {
                biased;
                () = &mut changed => return Ok(Some(subscribed)),
                () = &mut give_way => return Ok(self.give_way(consumer, subscribed).await),
                delivery = subscribed.next() => delivery?,
            };
            let by = &self.settings.by;
            let admission = match by.in_headers(&delivery) {
                Some(admission) => admission,
                None => tokio::select! {
                    biased;
                    admission = by.in_payload(consumer, &mut delivery, &*settler) => admission,
                    () = &mut changed => {
                        subscribed.put_back = Some(delivery);
                        return Ok(Some(subscribed));
                    }
                },
            };
            if let Some(warning) = &self.settings.keyless_warning {
                warn_if_keyless(&consumer.cx.queue, &admission, warning);
            }
            // In this order, so that the balancer never finds an active channel without its requeues.
            let settler = self.redeliveries.track(&delivery, Arc::clone(&settler));
            activity.record(&delivery);
            consumer.dispatch(Task::new(delivery, settler, admission));
        }
    }

    /// Closes the channel after the handlers have finished, so that no other consumer starts later
    /// messages early. Returns the subscription if a shutdown begins first.
    async fn leave(&self, consumer: &Shared, subscribed: Subscribed) -> Option<Subscribed> {
        if !self.finish_handlers(consumer).await {
            return Some(subscribed);
        }
        if let Err(error) = subscribed.channel.close_ordered(self.order()).await {
            tracing::warn!(queue = %consumer.cx.queue, %error, "handled messages may be redelivered");
        }
        // One of those handlers may have halted its key.
        consumer.dispatcher.clear();
        None
    }

    /// Drops the waiting deliveries and awaits the running ones. Returns `false` if a shutdown begins first.
    async fn finish_handlers(&self, Shared { cx, dispatcher, .. }: &Shared) -> bool {
        self.forget_activity();
        dispatcher.begin_closing();
        cx.unsubscribing.send_replace(true);
        cx.tasks.close();
        let finished = cx.lifecycle.unless_closing(cx.tasks.wait()).await;
        cx.tasks.reopen();
        cx.unsubscribing.send_replace(false);
        finished.is_some()
    }

    /// Replaces a partition's subscription with one behind the other replicas'.
    ///
    /// The new one begins first. The broker prefers the standby with the largest prefetch, so this
    /// keeps the partition from a replica that could take only some of the requeued messages.
    async fn give_way(&self, consumer: &Shared, active: Subscribed) -> Option<Subscribed> {
        let Shared { cx, settings, .. } = consumer;
        tracing::info!(queue = %cx.queue, "passing the partition to the next replica");
        if !self.finish_handlers(consumer).await {
            return Some(active);
        }
        let _turn = cx.lifecycle.unless_closing(self.settings.spare_channel.acquire()).await;
        let prefetch = active.prefetch;
        // It declares nothing, so that an unresponsive dead-letter queue cannot delay the move.
        let subscribe = async {
            let link = cx.client.consuming_link().await.ok()?;
            let open = Subscribed::open(settings, &*link, prefetch, link.ordered_arguments());
            let mut standby = open.await.ok()?;
            // RabbitMQ 4.3 sends `consume-ok` before the queue has registered the consumer.
            standby.channel.round_trip().await.ok()?;
            Some(standby)
        };
        let Some(standby) = cx.lifecycle.unless_closing(subscribe).await else {
            return Some(active);
        };
        // Without a standby, the supervisor subscribes again, and reports the error if that fails too.
        self.leave(consumer, active).await.or(standby)
    }

    /// Call it when the channel ends, so that no decision about it affects the next one.
    fn forget_activity(&self) {
        *self.activity.lock() = Arc::default();
    }
}

impl Discipline for Ordered {
    fn prepare<'a>(&'a self, opening: Opening<'a>) -> BoxFuture<'a, Result<Headers>> {
        Box::pin(async move {
            if let Some(copier) = &self.settings.copier {
                copier.declare(opening).await?;
            }
            Ok(opening.link.ordered_arguments())
        })
    }

    fn restrict<'a>(
        &'a self,
        consumer: &'a Shared,
        desired: &mut DesiredState,
    ) -> BoxFuture<'a, ()> {
        let mut changes = self.suspension.subscribe();
        let Suspension { halted, handover } = changes.borrow_and_update().clone();
        // A pause would interrupt the probe, which would look as if the stores had responded.
        let handover = handover.filter(|_| desired.suspended.is_none());
        if let Some(halt) = halted {
            desired.suspended = Some(halt.state());
        } else if let Some(handover) = &handover {
            desired.suspended = Some(handover.state());
        }
        Box::pin(async move {
            let take_back = async {
                let Some(handover) = handover else { return pending().await };
                handover.probe(consumer).await;
                self.suspension.send_modify(|suspension| suspension.handover = None);
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = take_back => {}
            }
        })
    }

    fn apply<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        subscribed: Subscribed,
        desired: &'a DesiredState,
        changes: &'a mut Watcher<'_>,
    ) -> BoxFuture<'a, Intake> {
        Box::pin(async move {
            if desired.suspended.is_some() || subscribed.prefetch != desired.prefetch {
                return Ok(self.leave(consumer, subscribed).await);
            }
            consumer.report_receiving(desired);
            self.pump(consumer, subscribed, changes).await.inspect_err(|_| self.forget_activity())
        })
    }

    fn drain<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        _: Option<&'a mut Subscribed>,
    ) -> BoxFuture<'a, Order> {
        Box::pin(async move {
            self.forget_activity();
            consumer.drain().await;
            // The handle may outlive the consumer, and the gauge of halted keys must not.
            self.suspension.send_replace(Suspension::default());
            self.order()
        })
    }

    fn decide<'a>(&'a self, delivery: Unsettled<'a>, ended: &'a Ended<'_>) -> Decision<'a> {
        let OrderedSettings { on_failure, copier, partition, .. } = &self.settings;
        // A message whose key cannot be read has no key to hold up, so it ends after one attempt.
        let is_held = delivery.token.admission.key().is_some() || copier.is_none();
        let policy = if is_held { *on_failure } else { OnFailure::skip() };
        let holding = Holding { policy, is_ordered: true, copier: copier.as_deref() };
        let decision = holding.decide(delivery, ended);
        if let Decision::Hold { halt: Some(halt), .. } = &decision
            && halt.hold == Hold::UntilResumed
            && partition.is_some()
            && delivery.token.is_open()
        {
            self.suspension.send_modify(|suspension| suspension.halted = Some(Arc::clone(halt)));
        }
        decision
    }

    /// Whatever has interrupted the message is about to close the channel, which requeues it in order.
    fn requeue(&self, _: Unsettled<'_>) {}

    fn hand_over<'a>(&'a self, delivery: Unsettled<'a>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let prepare = Handover::prepare(delivery, &self.may_hand_over, &self.redeliveries);
            let Some(handover) = prepare.await.map(Arc::new) else { return };
            let is_first = self.suspension.send_if_modified(|suspension| {
                Arc::ptr_eq(
                    suspension.handover.get_or_insert_with(|| Arc::clone(&handover)),
                    &handover,
                )
            });
            if is_first {
                let (queue, cause) = (&delivery.consumer.cx.queue, &*handover.cause);
                tracing::warn!(%queue, cause, "leaving the queue until the store responds");
            }
        })
    }

    fn report(&self, consumer: &Shared, report: &mut Report) {
        let halted = consumer.dispatcher.halted();
        let mut is_full = match self.settings.by {
            OrderedBy::WholeQueue => !halted.is_empty(),
            _ => consumer.is_full_of_held(),
        };
        let partition = self.suspension.borrow().halted.clone();
        report.is_stopped = is_full || partition.is_some();
        if let (Condition::Degraded(_), Some(halt)) = (&report.condition, partition) {
            report.condition = halt.condition("halted");
        }
        let subject = match &*halted {
            [] => String::new(),
            [only] if only.key.is_empty() && self.settings.partition.is_some() => {
                is_full = false;
                "halted".to_owned()
            }
            [only] => format!("key \"{}\" has halted", only.key),
            [first, ..] => {
                format!("{} keys have halted, including \"{}\"", halted.len(), first.key)
            }
        };
        report.degrade(Held { halted: &halted, subject: &subject, is_full }.condition(consumer));
    }
}
