//! Receiving deliveries, and giving back those that no handler has started.

use std::{pin::pin, sync::Arc};

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep_until};

use super::{Copying, retry::move_all_to_tail};
use crate::consume::run::{Admission, DesiredState, Lost, Shared, Subscribed, Task, Watcher};

impl Copying {
    /// Dispatches deliveries until the desired state changes, or until a suspect has run.
    pub(super) async fn receive(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        desired: &DesiredState,
        changes: &mut Watcher<'_>,
    ) -> Result<(), Lost> {
        let guard = &self.guard;
        let mut expecting = guard.begin_intake();
        subscribed.resume(desired.prefetch).await?;
        consumer.report_receiving(desired);
        let settler = subscribed.channel.settler();
        let flagged = {
            let mut changed = pin!(changes.changed());
            loop {
                let mut delivery = tokio::select! {
                    biased;
                    () = &mut changed => return Ok(()),
                    () = &mut expecting.other_suspect => break None,
                    delivery = subscribed.next() => delivery?,
                };
                if let Some(screening) = guard.flag(&mut delivery) {
                    break Some((screening, delivery));
                }
                consumer.dispatch(Task::new(delivery, Arc::clone(&settler), Admission::Unordered));
                if guard.count_clear(&expecting) {
                    return Ok(());
                }
            }
        };
        guard.run_suspect(consumer, subscribed, changes, flagged, expecting).await
    }

    /// Stops the deliveries, and gives back those that no handler has started.
    ///
    /// A nack keeps a message's position, but counts as a delivery. Two kinds of message go by a copy
    /// instead: a suspect, because another process would take that count for a crash, and all messages while
    /// the circuit is open, because each probe of a long outage would return them again.
    pub(super) async fn give_back(
        &self,
        consumer: &Arc<Shared>,
        subscribed: &mut Subscribed,
        deadline: Instant,
    ) -> Result<(), Lost> {
        let (guard, is_circuit_open) = (&self.guard, self.is_circuit_open());
        let settler = subscribed.channel.settler();
        let (unstarted, cancelled) = consumer.unsubscribe(subscribed, deadline).await;
        if consumer.withdraw_unread() {
            guard.record_requeue();
        }
        let needs_copy = |task: &Task| is_circuit_open || guard.is_suspect(&task.delivery);
        let (copied, nacked): (Vec<_>, Vec<_>) = unstarted.into_iter().partition(needs_copy);
        let nack = |task: Task| {
            guard.record_requeue();
            settler.nack(task.delivery.tag, true);
        };
        nacked.into_iter().for_each(nack);
        let copying = async { move_all_to_tail(consumer, copied).await.into_iter().for_each(nack) };
        // Each copy has its own timeout, so only a shutdown has to cut them short.
        let late = async {
            consumer.cx.lifecycle.closing.cancelled().await;
            sleep_until(consumer.cx.lifecycle.cleanup_deadline()).await;
        };
        tokio::select! {
            biased;
            () = copying => cancelled,
            // The loss of the channel requeues the rest.
            () = late => Err(subscribed.lost("the broker did not confirm in time")),
        }
    }

    /// Waits for the handlers, and gives back the suspects, because closing the channel would count as a
    /// crash against them.
    pub(super) async fn drain_and_release(
        &self,
        consumer: &Arc<Shared>,
        open: Option<&mut Subscribed>,
    ) {
        let mut has_suspect = self.guard.is_running_suspect();
        consumer.drain().await;
        let Some(subscribed) = open else { return };
        let settler = subscribed.channel.settler();
        while let Some(Ok(delivery)) = subscribed.next().now_or_never() {
            has_suspect |= self.guard.is_suspect(&delivery);
            consumer.dispatch(Task::new(delivery, Arc::clone(&settler), Admission::Unordered));
        }
        let deadline = consumer.cx.lifecycle.cleanup_deadline();
        if has_suspect
            && settler.is_open()
            && self.give_back(consumer, subscribed, deadline).await.is_err()
        {
            tracing::debug!("failed to cancel the consumer; closing its channel instead");
        }
    }
}
