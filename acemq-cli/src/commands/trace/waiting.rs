//! Searches the delay queues. Their messages come and go, so the console has no snapshots of them.
//!
//! A delay queue with over 10,000 messages is skipped.

use acemq::{Client, topology::names::delay_of};

use super::{
    letters::Letters, message::Message, queues::is_part_of, reading::offer, tracer::Tracer,
};
use crate::{
    output::counted,
    search::{Fit, unreadable_note},
};

/// A message that falls due during a read waits for its end, so a longer queue is left alone.
const READ_LIMIT: u64 = 10_000;

impl Tracer<'_> {
    /// The delay queues that have messages and could change the story. Each read counts against a
    /// delivery limit, so the others are not read.
    pub(crate) async fn delay_queues(&mut self, letters: &mut Letters) -> Vec<String> {
        if self.broker.blindness().is_some() {
            let line = "no delay queue, because only the management API lists them";
            self.coverage.searched.push(line.to_owned());
        }
        let is_open = self.ranking.best == Fit::Part
            || !self.sagas.is_empty()
            || self.messages.iter().any(Message::may_be_anywhere);
        let wanted =
            self.broker.delay_queues().filter(|(_, home)| is_open || self.may_wait_for(home));
        let wanted = Vec::from_iter(wanted.map(|(name, _)| name.to_owned()));
        let mut queues = Vec::new();
        for name in wanted {
            let counts = self.broker.inspect(&name, &mut self.coverage).await;
            match counts.map_or(0, |counts| counts.ready) {
                0 => {}
                1..=READ_LIMIT => queues.push(name),
                ready => {
                    let messages = counted(ready, "message");
                    let why = format!("{messages} not read; use `acemq retries list --search`");
                    self.skip_delay_queue(&name, &why, letters);
                }
            }
        }
        queues
    }

    pub(crate) async fn read_delay_queue(
        &mut self,
        mq: &Client,
        queue: &str,
        letters: &mut Letters,
    ) {
        let registry = self.registry;
        let mut unreadable = 0;
        let scan = mq.peek(queue).require_complete().scan(|message| {
            unreadable += u64::from(!offer(&message, registry, letters));
            true
        });
        match scan.await {
            Ok(_) => self.coverage.searched.push(queue.to_owned()),
            Err(error) => self.skip_delay_queue(queue, &error.to_string(), letters),
        }
        if unreadable > 0 {
            letters.gap(Some(queue), unreadable_note(&counted(unreadable, "message")));
        }
    }

    pub(crate) fn skip_delay_queue(&mut self, queue: &str, why: &str, letters: &mut Letters) {
        letters.gap(Some(queue), why);
        letters.unread.insert(queue.to_owned());
        if delay_of(queue).is_some_and(|(home, _)| self.may_wait_for(home)) {
            self.needed.insert(queue.to_owned());
        }
    }

    /// Whether a message of the story was routed to this queue, and is not known to be handled there.
    fn may_wait_for(&self, home: &str) -> bool {
        self.messages.iter().filter(|message| message.is_published()).any(|message| {
            let mut queues = message.routes.iter().flat_map(|routes| &routes.queues);
            let is_handled =
                |queue: &str| message.keys.get(queue).is_some_and(|key| key.is_confirmed);
            queues.any(|queue| is_part_of(home, queue) && !is_handled(queue) && !is_handled(home))
        })
    }
}
