//! Searches the delay queues. Their messages come and go, so the console has no snapshots of them.

use std::{collections::BTreeSet, time::Duration};

use acemq::{Client, topology::names::delay_queues};

use super::{letters::Letters, reading::offer, story::Remedy, tracer::Tracer};
use crate::{output::counted, search::unreadable_note};

impl Tracer<'_> {
    /// The delay queues that the management API lists, and that may have messages.
    pub(crate) async fn delay_queues(&mut self, letters: &mut Letters) -> Vec<String> {
        self.delay_queues_with(&[], letters).await
    }

    /// Also those of the named queues with one of `delays`, which need no management API.
    pub(super) async fn delay_queues_with(
        &mut self,
        delays: &[Duration],
        letters: &mut Letters,
    ) -> Vec<String> {
        if let Some(why) = self.broker.blindness().filter(|_| delays.is_empty()) {
            let gap = format!("waiting retries were not searched: {why}");
            letters.gap_with(None, gap, Remedy::Management);
        }
        let mut names = BTreeSet::from_iter(self.broker.delay_queues().map(str::to_owned));
        for &delay in delays {
            names.extend(self.named_delay_queues(delay).await);
        }
        let mut queues = Vec::new();
        for name in names {
            match self.broker.inspect(&name, &mut self.coverage).await {
                None => self.skip_delay_queue(&name, "the broker did not count it", letters),
                // The other reader may hold every message, so that none is ready.
                Some(counts) if counts.consumers > 0 || self.broker.is_held(&name) => {
                    self.skip_delay_queue(&name, "another reader is reading it", letters);
                }
                Some(counts) if counts.ready > 0 => queues.push(name),
                Some(_) => {}
            }
        }
        queues
    }

    /// A delay without any queue is a gap, because a typing error would look like an empty queue.
    async fn named_delay_queues(&mut self, delay: Duration) -> Vec<String> {
        let mut found = Vec::new();
        for queue in Vec::from_iter(self.broker.named().map(str::to_owned)) {
            for home in self.broker.with_partitions(&queue, &mut self.coverage).await {
                for name in delay_queues(&home, delay) {
                    let counts = self.broker.inspect(&name, &mut self.coverage).await;
                    found.extend(counts.is_none_or(|counts| counts.exists).then_some(name));
                }
            }
        }
        if found.is_empty() {
            let [quorum, classic] = delay_queues("", delay);
            self.coverage.gap(format!("no named queue has a delay queue *{quorum} or *{classic}"));
        }
        found
    }

    pub(crate) async fn read_delay_queue(
        &mut self,
        mq: &Client,
        queue: &str,
        letters: &mut Letters,
    ) {
        let registry = self.registry;
        let mut unreadable = 0;
        let peek = match &self.broker.management {
            Ok(management) => mq.peek(queue).with_management(management),
            Err(_) => mq.peek(queue),
        };
        let scan = peek.require_complete().scan(|message| {
            unreadable += u64::from(!offer(&message, registry, letters));
            true
        });
        match scan.await {
            Ok(_) => self.coverage.searched.push(queue.to_owned()),
            Err(error) => self.skip_delay_queue(queue, &error.to_string(), letters),
        }
        if unreadable > 0 {
            let gap = unreadable_note(&counted(unreadable, "message"));
            letters.gap_with(Some(queue), gap, Remedy::None);
        }
    }

    pub(crate) fn skip_delay_queue(&self, queue: &str, why: &str, letters: &mut Letters) {
        letters.gap(Some(queue), why);
        letters.unread.insert(queue.to_owned());
    }
}
