//! Spreads partitions over replicas.
//!
//! The broker gives a partition to the consumer that has waited longest. A replica that holds more
//! than its share gives way: it subscribes again, behind the others. The broker still picks the one
//! active consumer, so a wrong share costs only balance.
//!
//! With few keys, one share can include every busy partition. So a replica that is behind also keeps
//! only its share of the partitions that have had a backlog.
//!
//! A partition's consumer count omits its standbys, so the replicas count themselves by subscribing to
//! the empty marker queue.
//!
//! Consumer priorities are not safe. RabbitMQ 4.3 keeps a consumer that ends while it is outranked,
//! and later gives it the queue for good.
//!
//! # What a deploy looks like
//!
//! Every two seconds, a replica gives up the partitions above its share, which is rounded up. A move
//! waits for the partition's running handlers, and then requeues its prefetched messages. A message that
//! fails during a move starts its attempts again on the next replica. A paused replica has no share.
//!
//! - A partition goes to the next replica in line, and not to the one with the fewest. It reaches a new
//!   replica through all the others, which can take minutes with eight of them.
//! - An idle partition, or one with a failing key, does not move. If those fill a replica's share, it
//!   passes on a busy one instead. That one can return and leave again, without losing its order.
//! - The broker prefers the standby with the largest prefetch. If a deploy lowers the prefetch under a
//!   backlog, the partitions spread only once the old prefetch has been worked off. Until then, a restart
//!   or a store outage can reorder a key.
//! - While a broker node is down, the broker still counts its consumers, so the replicas seem more than
//!   they are. Some partitions then keep moving, and a deploy can requeue a message twice for each
//!   counted replica.
//!
//! With jobs of a second, four replicas are all busy within a minute of a deploy. A replica that cannot
//! subscribe to the marker queue tries again at least once a minute.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::join_all};
use tokio_util::task::AbortOnDropHandle;

use super::{discipline::Ordered, redeliveries::Activity, replicas::Replicas};
use crate::{
    connection::Client,
    consume::run::Shared,
    envelope::Headers,
    error::Result,
    handler::ConsumerState,
    runtime::Backoff,
    transport::{ConsumeChannel, ConsumeEvent, Link, Subscription},
};

/// The time between two counts of the replicas.
const INTERVAL: Duration = Duration::from_secs(2);
/// The longest delay after failed counts, each of which the broker logs.
const MAX_BACKOFF: Duration = Duration::from_mins(1);
/// Partitions move one after another, and handle nothing while they wait for their turn.
const MAX_MOVES_PER_ROUND: usize = 32;

/// Balances the consumers of all partitions until they close. The first round has ended when this
/// returns, so that a missing queue or permission is reported at the start.
pub(crate) async fn balance(marker: String, partitions: Vec<Partition>) -> AbortOnDropHandle<()> {
    let closing = |it: &Partition| it.consumer.cx.lifecycle.closing.clone().cancelled_owned();
    let closing = join_all(partitions.iter().map(closing));
    let mut balancer = Balancer { marker, partitions, ..Balancer::default() };
    let delay = balancer.round().await;
    AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = closing => {}
            () = balancer.run(delay) => {}
        }
    }))
}

#[derive(Default)]
struct Balancer {
    marker: String,
    partitions: Vec<Partition>,
    replicas: Replicas,
    /// The acknowledgements of all partitions at the last count.
    acknowledged: u64,
    /// The subscription to the marker queue, while this replica can take partitions.
    presence: Option<Box<dyn ConsumeChannel>>,
    /// Set while counts fail.
    backoff: Option<Backoff>,
}

impl Balancer {
    async fn run(mut self, mut delay: Duration) {
        loop {
            tokio::time::sleep(delay).await;
            delay = self.round().await;
        }
    }

    /// Returns the delay until the next round.
    async fn round(&mut self) -> Duration {
        let Err(error) = self.rebalance().await else {
            self.backoff = None;
            return INTERVAL;
        };
        let backoff = self.backoff.get_or_insert_with(|| {
            tracing::warn!(
                queue = self.marker, %error,
                "cannot count the replicas, so this one keeps the partitions that it gets; \
                 balancing needs this queue, the permission to read it, and two spare channels"
            );
            Backoff::new(INTERVAL, MAX_BACKOFF)
        });
        backoff.next_delay()
    }

    async fn rebalance(&mut self) -> Result<()> {
        // An early return ends the subscription, so that this replica no longer counts.
        let presence = self.presence.take().and_then(if_subscribed);
        let Some(running) = self.partitions.iter().find(|partition| partition.is_running()) else {
            return Ok(());
        };
        let client = running.consumer.cx.client.clone();
        let link = client.consuming_link().await?;
        if !link.can_move_partitions() {
            return Ok(());
        }
        let is_stalled = self.is_stalled();
        let others = self.count_others(&client, &*link, presence, is_stalled).await;
        self.record_count(others.as_ref().ok().copied());
        if others? == 0 {
            return Ok(());
        }
        if is_stalled {
            self.watch_backlogs(&*link).await;
            return Ok(());
        }
        if self.give_way_above_share(&*link, |_| true).await {
            return Ok(());
        }
        // The partition's own consumer reports a failing queue.
        if let Err(error) = self.share_backlogs(&*link).await {
            tracing::debug!(%error, "cannot tell which partitions have a backlog");
        }
        Ok(())
    }

    /// Counts the other replicas. They count this one unless it is stalled.
    async fn count_others(
        &mut self,
        client: &Client,
        link: &dyn Link,
        presence: Option<Box<dyn ConsumeChannel>>,
        is_stalled: bool,
    ) -> Result<usize> {
        let presence = match (presence, is_stalled) {
            (None, false) => {
                client.yield_to_recoveries().await?;
                Some(subscribe(link, &self.marker).await?)
            }
            (Some(presence), true) => {
                presence.close().await?;
                None
            }
            (unchanged, _) => unchanged,
        };
        let consumers = link.inspect_queue(&self.marker).await?.map_or(0, |queue| queue.consumers);
        self.presence = presence;
        // A busy broker reports no consumers.
        Ok(consumers.saturating_sub(self.presence.is_some().into()) as usize)
    }

    fn record_count(&mut self, others: Option<usize>) {
        let acknowledged = self.acknowledged();
        let is_working = acknowledged > self.acknowledged && !self.waits_for_store();
        self.acknowledged = acknowledged;
        self.replicas.update(others, is_working);
        for partition in &self.partitions {
            partition.ordered.redeliveries.attribute_to_moves(self.replicas.handover_limit());
        }
    }

    fn acknowledged(&self) -> u64 {
        self.partitions.iter().map(Partition::acknowledged).sum()
    }

    fn waits_for_store(&self) -> bool {
        self.partitions.iter().any(Partition::waits_for_store)
    }

    /// Whether a store stops this replica. One that fails only some calls, as an exhausted pool
    /// does, must not keep the partitions from spreading.
    fn is_stalled(&self) -> bool {
        self.partitions.iter().any(|partition| partition.ordered.has_handed_over())
            || self.waits_for_store() && self.acknowledged() == self.acknowledged
    }

    /// Looks for a sign that another replica can reach its store.
    async fn watch_backlogs(&mut self, link: &dyn Link) {
        for (number, partition) in self.partitions.iter().enumerate() {
            if !self.replicas.suspects_outage() {
                return;
            }
            let Ok(Some(queue)) = link.inspect_queue(&partition.consumer.cx.queue).await else {
                return;
            };
            // A busy broker reports neither messages nor consumers.
            if queue.consumers > 0 {
                self.replicas.record_backlog(number, queue.messages);
            }
        }
    }

    /// Gives up the partitions above this replica's share of those with a backlog. It samples one first,
    /// so that a replica that keeps up makes only one call.
    async fn share_backlogs(&mut self, link: &dyn Link) -> Result<()> {
        let held: Vec<_> = self.partitions.iter().filter(|partition| partition.is_held()).collect();
        let Some(sample) = fastrand::choice(held) else { return Ok(()) };
        if !sample.has_backlog(link).await? {
            return Ok(());
        }
        for partition in &mut self.partitions {
            partition.had_backlog = partition.had_backlog || partition.has_backlog(link).await?;
        }
        self.give_way_above_share(link, |partition| partition.had_backlog).await;
        Ok(())
    }

    /// Returns whether this replica held more than its share of the selected partitions.
    async fn give_way_above_share(
        &mut self,
        link: &dyn Link,
        select: fn(&Partition) -> bool,
    ) -> bool {
        let mut partitions: Vec<_> =
            self.partitions.iter_mut().filter(|partition| select(partition)).collect();
        let share = partitions.len().div_ceil(self.replicas.count());
        partitions.retain(|partition| partition.is_held());
        let excess = partitions.len().saturating_sub(share);
        // A partition that no other replica takes must not be the choice of every round.
        fastrand::shuffle(&mut partitions);
        let mut moves = excess.min(MAX_MOVES_PER_ROUND);
        while moves > 0
            && let Some(partition) = partitions.pop()
        {
            if partition.try_give_way(link, &self.replicas).await {
                moves -= 1;
            }
        }
        excess > 0
    }
}

pub(crate) struct Partition {
    consumer: Arc<Shared>,
    ordered: Arc<Ordered>,
    /// Never reset, or partitions would keep moving whenever a backlog comes and goes.
    had_backlog: bool,
    is_first_move: bool,
}

impl Partition {
    pub(crate) fn new(consumer: Arc<Shared>, ordered: Arc<Ordered>) -> Self {
        Self { consumer, ordered, had_backlog: false, is_first_move: true }
    }

    fn is_running(&self) -> bool {
        matches!(
            *self.consumer.cx.state.borrow(),
            ConsumerState::Receiving | ConsumerState::Waiting { .. }
        )
    }

    fn waits_for_store(&self) -> bool {
        self.ordered.has_handed_over()
            || matches!(*self.consumer.cx.state.borrow(), ConsumerState::Waiting { .. })
    }

    fn is_held(&self) -> bool {
        self.ordered.activity.lock().is_active()
    }

    fn acknowledged(&self) -> u64 {
        self.consumer.cx.counters.read().acknowledged
    }

    /// Whether messages wait beyond the active consumer's prefetch.
    async fn has_backlog(&self, link: &dyn Link) -> Result<bool> {
        Ok(link
            .inspect_queue(&self.consumer.cx.queue)
            .await?
            .is_some_and(|queue| queue.messages > 0))
    }

    /// Asks the channel that is open now to give way. Returns `false` if the partition has to stay.
    async fn try_give_way(&mut self, link: &dyn Link, replicas: &Replicas) -> bool {
        let channel = Arc::clone(&self.ordered.activity.lock());
        // A key can start failing while the broker is asked.
        let moves = self.may_move(replicas)
            && self.holds_all_requeued(&channel, link).await
            && self.may_move(replicas);
        if moves {
            channel.give_way.notify_waiters();
            self.is_first_move = false;
        }
        moves
    }

    /// A partition with a failing key stays, because a move would reset its attempts and its alert.
    fn may_move(&self, replicas: &Replicas) -> bool {
        let Shared { cx, dispatcher, .. } = &*self.consumer;
        self.ordered.redeliveries.requeues() < replicas.move_limit(self.is_first_move)
            && dispatcher.held() == 0
            && cx.retrying.is_empty()
    }

    /// Whether this channel has received every message that an earlier consumer has requeued. A quorum
    /// queue redelivers in requeue order, so a move would otherwise put those here behind the others.
    async fn holds_all_requeued(&self, channel: &Activity, link: &dyn Link) -> bool {
        if channel.is_past_redeliveries() {
            return true;
        }
        if !channel.is_active() {
            return false;
        }
        let _turn = self.ordered.settings.spare_channel.acquire().await;
        let Ok(Some(queue)) = link.inspect_queue(&self.consumer.cx.queue).await else {
            return false;
        };
        // A busy broker reports neither messages nor consumers.
        queue.messages == 0 && queue.consumers > 0
    }
}

async fn subscribe(link: &dyn Link, marker: &str) -> Result<Box<dyn ConsumeChannel>> {
    let queue = marker.to_owned();
    let arguments = Headers::new();
    link.subscribe(Subscription { queue, prefetch: 1, exclusive: false, arguments }).await
}

fn if_subscribed(mut channel: Box<dyn ConsumeChannel>) -> Option<Box<dyn ConsumeChannel>> {
    let event = std::future::poll_fn(|context| channel.poll_next(context)).now_or_never();
    (!matches!(event, Some(ConsumeEvent::Ended(_)))).then_some(channel)
}
