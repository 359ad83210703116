//! The discipline of `reject_failures`: a failed message is retried in place, and then rejected.
//!
//! Its queue belongs to someone else, who has given it a dead-letter exchange, and maybe only the
//! permission to read. So this consumer declares nothing and publishes nothing. Without copies it has no
//! delay queues, no circuit breaker and no crash detection, and relies on the queue's delivery limit.
//!
//! A limited number of retries keep their concurrency slot, so that a lone handler keeps the queue's order.
//! Unlimited retries and snoozes would stop the consumer that way, so those messages are held instead.

use std::{pin::pin, sync::Arc};

use tokio::time::Instant;

use super::{
    run::{
        Admission, Decision, DesiredState, Discipline, Intake, Shared, Subscribed, Task, Unsettled,
        Watcher,
    },
    settle::{Held, Holding},
};
use crate::{
    handler::{Ended, OnFailure, Verdict},
    runtime::Report,
    util::{BoxFuture, counted},
};

pub(super) struct Rejecting(pub(super) OnFailure);

/// Stops the deliveries, and nacks those that no handler has started.
async fn give_back(consumer: &Shared, mut subscribed: Subscribed) -> Intake {
    let settler = subscribed.channel.settler();
    let deadline = Instant::now() + consumer.cx.client.options().connect_timeout;
    let (unstarted, cancelled) = consumer.unsubscribe(&mut subscribed, deadline).await;
    consumer.withdraw_unread();
    for task in unstarted {
        settler.nack(task.delivery.tag, true);
    }
    cancelled.map(|()| Some(subscribed))
}

impl Discipline for Rejecting {
    fn apply<'a>(
        &'a self,
        consumer: &'a Arc<Shared>,
        mut subscribed: Subscribed,
        desired: &'a DesiredState,
        changes: &'a mut Watcher<'_>,
    ) -> BoxFuture<'a, Intake> {
        Box::pin(async move {
            if desired.suspended.is_some() {
                return give_back(consumer, subscribed).await;
            }
            subscribed.resume(desired.prefetch).await?;
            consumer.report_receiving(desired);
            let settler = subscribed.channel.settler();
            let mut changed = pin!(changes.changed());
            loop {
                let delivery = tokio::select! {
                    biased;
                    () = &mut changed => return Ok(Some(subscribed)),
                    delivery = subscribed.next() => delivery?,
                };
                consumer.dispatch(Task::new(delivery, Arc::clone(&settler), Admission::Unordered));
            }
        })
    }

    fn decide<'a>(&'a self, delivery: Unsettled<'a>, ended: &'a Ended<'_>) -> Decision<'a> {
        // Only the delivery limit can end a message that its reader always requeues.
        if matches!(ended.verdict, Verdict::RequeueRequested)
            && !delivery.cx().lifecycle.is_closing()
        {
            return Decision::RequeueCounted;
        }
        let holding = Holding { policy: self.0, is_ordered: false, copier: None };
        holding.decide(delivery, ended)
    }

    fn requeue(&self, delivery: Unsettled<'_>) {
        delivery.token.requeue();
    }

    fn report(&self, consumer: &Shared, report: &mut Report) {
        let halted = consumer.dispatcher.halted();
        let subject = format!("holding {}", counted(halted.len(), "failed message"));
        report.is_stopped = consumer.is_full_of_held();
        let held = Held { halted: &halted, subject: &subject, is_full: report.is_stopped };
        report.degrade(held.condition(consumer));
    }
}
