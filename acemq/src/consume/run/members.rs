//! Running one batch, and settling or returning each of its members.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
};

use futures_util::{FutureExt as _, StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::Instant;
use tracing::Instrument as _;

use super::{
    dispatch::Task,
    halt::Halt,
    settings::Feed,
    settle::{Rest, Slot},
    shared::{Shared, Unsettled},
    token::AckToken,
};
use crate::{
    envelope::RETRY_AT,
    handler::{
        BatchProcessor, DeliverySource, Ended, InFlight, Job, Member, MemberEnd, Received, Retry,
    },
};

/// A delivery that was taken for a batch.
struct Source<'a> {
    consumer: &'a Arc<Shared>,
    token: AckToken<'a>,
    /// Set if it has waited in place.
    retry: Option<&'a Retry>,
}

pub(super) async fn run_batch(slot: &Slot<'_>, processor: &dyn BatchProcessor, tasks: Vec<Task>) {
    let consumer = slot.consumer;
    let read = |Task { delivery, settler, admission, retry, .. }: Task| {
        let mut received = consumer.read(delivery);
        if let Some(retry) = &retry {
            retry.restore(&mut received);
        }
        (Arc::new(received), settler, admission, retry)
    };
    let deliveries = Vec::from_iter(tasks.into_iter().map(read));
    let sources = Vec::from_iter(deliveries.iter().map(|(received, settler, admission, retry)| {
        let token = consumer.token(settler, received, admission);
        Source { consumer, token, retry: retry.as_deref() }
    }));
    let (places, members): (Vec<usize>, Vec<_>) = (sources.iter().enumerate())
        .filter_map(|(place, source)| Some((place, source.member()?)))
        .unzip();
    let mut ends = Vec::from_iter(sources.iter().map(|_| MemberEnd::Left));
    let mut in_flight = Vec::new();
    if members.len() > 1 {
        in_flight.extend(members.iter().map(|_| InFlight::new(&consumer.cx)));
        let started = Instant::now();
        match AssertUnwindSafe(processor.process(&members)).catch_unwind().await {
            Ok(batch) => {
                let took = started.elapsed();
                consumer.batch_size.lock().record(members.len(), batch.has_succeeded, took);
                places.into_iter().zip(batch.members).for_each(|(place, end)| ends[place] = end);
            }
            Err(_) => tracing::error!(queue = %consumer.cx.queue, "a batch's settlement panicked"),
        }
    }

    let mut returned = Vec::new();
    let failed = FuturesUnordered::new();
    for (source, end) in sources.iter().zip(ends) {
        match end {
            MemberEnd::Ended(ended) if ended.verdict.is_finished() => {
                source.settle(slot, ended).await;
                in_flight.pop();
            }
            MemberEnd::Ended(ended) => {
                let in_flight = in_flight.pop();
                let settle = source.settle(slot, ended);
                failed.push(
                    settle.inspect(|_| drop(in_flight)).map(|halt| Some((&source.token, halt?))),
                );
            }
            end => {
                let mut task = source.task();
                task.left_batch = !matches!(end, MemberEnd::RolledBack);
                task.follows_failed_batch = !matches!(end, MemberEnd::Left);
                returned.push(task);
            }
        }
    }
    drop(in_flight);
    consumer.dispatcher.put_back(returned);
    // Holding a delivery needs no wait, so all held ones come in one chunk.
    let settled = failed.ready_chunks(sources.len());
    settled.for_each_concurrent(None, |chunk| wait_together(slot, chunk)).await;
}

/// Members with the same delay return at once, so that they form a batch again.
async fn wait_together(slot: &Slot<'_>, settled: Vec<Option<(&AckToken<'_>, Weak<Halt>)>>) {
    // The next deliveries of some keys are ready now, and the slot may have gone to a worker that has ended.
    slot.consumer.spawn(slot.consumer.dispatcher.reserve_worker());
    let mut by_delay = BTreeMap::<_, Vec<_>>::new();
    for (token, halt) in settled.into_iter().flatten() {
        let delay = halt.upgrade().and_then(|halt| halt.hold.delay());
        by_delay.entry(delay).or_default().push((token, halt));
    }
    join_all(by_delay.values().map(|held| slot.wait_in_lanes(held))).await;
}

impl Source<'_> {
    /// `None` if it has to run alone.
    fn member(&self) -> Option<Member<'_>> {
        let Self { consumer, token, retry } = self;
        let (received, job) = (token.delivered, Job::new(&consumer.cx, self));
        let has_waited =
            retry.is_some() || received.properties.headers.others().contains_key(RETRY_AT);
        // Such a message would probably fail the batch. A snooze fails only a shared transaction.
        let is_risky = received.envelope.attempt() > 1
            || has_waited && matches!(consumer.settings.feed, Feed::SharedTransactions(_))
            || consumer.timed_out.may_include(received)
            || consumer.cx.slow_types.contains(received);
        let may_join = token.is_open()
            && !is_risky
            && consumer.discipline.divert(self.unsettled(), &job).is_none()
            && consumer.preset_verdict(received, token.admission).is_none()
            && received.check_expiry().is_ok();
        may_join.then(|| Member { job, received: Arc::clone(received) })
    }

    fn unsettled(&self) -> Unsettled<'_> {
        Unsettled { consumer: self.consumer, token: &self.token, received: self.token.delivered }
    }

    fn task(&self) -> Task {
        let AckToken { settler, delivered, admission, .. } = self.token;
        let mut task = Task::new(delivered.delivery(), Arc::clone(settler), admission.clone());
        (task.retry, task.left_batch) = (self.retry.cloned().map(Box::new), true);
        task
    }

    /// Settles the delivery and releases its key, or holds it and returns its halt.
    async fn settle(&self, slot: &Slot<'_>, mut ended: Ended<'_>) -> Option<Weak<Halt>> {
        let Shared { cx, dispatcher, .. } = &**self.consumer;
        let span = ended.attempt.span();
        let settle = AssertUnwindSafe(slot.settle(&self.token, &mut ended).instrument(span));
        // The panic is from outside the handler, such as a tracing layer.
        let settled = settle.catch_unwind().await.inspect_err(|_| {
            tracing::error!(queue = %cx.queue, "a batch's settlement panicked");
        });
        match settled {
            Ok(Rest::InLane(halt)) => return Some(halt),
            Ok(Rest::InSlot(_)) | Err(_) if self.token.is_unsettled() => {
                dispatcher.put_back(vec![self.task()]);
            }
            _ => dispatcher.done(self.token.admission),
        }
        None
    }
}

impl DeliverySource for Source<'_> {
    fn is_open(&self) -> bool {
        self.token.is_unsettled()
    }

    fn timed_out(&self, _: &Received, _: u32) {
        self.consumer.timed_out.note();
    }
}
