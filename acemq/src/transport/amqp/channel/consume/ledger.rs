//! Tracks a channel's unsettled deliveries, so that several acks can share one frame.
//!
//! RabbitMQ sends one message to the queue process for each `basic.ack` frame. A frame with the
//! `multiple` flag also acknowledges every earlier delivery, so it may only cover tags below the
//! oldest unsettled one.

use std::{collections::VecDeque, time::Duration};

use bytes::BytesMut;
use tokio::time::Instant;

use crate::transport::amqp::frame::encode;

/// RabbitMQ 4.2 uses a fifth less CPU time with 16 acks per frame than with 3, and no less with 50.
const MAX_DEFERRED: u16 = 32;

#[derive(Debug, Default)]
pub(super) struct Ledger {
    channel: u16,
    /// Tags in ascending order, with their time of arrival.
    unsettled: VecDeque<(u64, Instant)>,
    /// Acks that are not encoded yet.
    acks: Vec<u64>,
    /// The number of ack and nack frames encoded.
    frames: u64,
}

impl Ledger {
    pub(super) fn new(channel: u16) -> Self {
        Self { channel, ..Self::default() }
    }

    pub(super) fn delivered(&mut self, tag: u64) {
        self.unsettled.push_back((tag, Instant::now()));
    }

    /// How long ago the oldest unsettled delivery arrived.
    pub(super) fn oldest_age(&self) -> Option<Duration> {
        self.unsettled.front().map(|(_, arrived)| arrived.elapsed())
    }

    /// Keeps the ack for [`encode_acks`](Self::encode_acks).
    pub(super) fn ack(&mut self, out: &mut BytesMut, tag: u64) {
        if self.remove(tag) {
            self.acks.push(tag);
        } else {
            // The broker reports the unknown tag.
            self.encode_ack(out, tag, false);
        }
    }

    pub(super) fn unsettled(&self) -> usize {
        self.unsettled.len()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.unsettled.is_empty()
    }

    pub(super) fn has_acks(&self) -> bool {
        !self.acks.is_empty()
    }

    /// Whether the kept acks must not wait for more, because they withhold an eighth of the prefetch.
    pub(super) fn is_due(&self, prefetch: u16) -> bool {
        self.acks.len() >= usize::from(MAX_DEFERRED.min(prefetch / 8))
    }

    pub(super) fn nack(&mut self, out: &mut BytesMut, tag: u64, requeue: bool) {
        self.begin_refusal(out, tag);
        encode::basic_nack(out, self.channel, tag, requeue);
    }

    /// Requeues every unsettled delivery up to `tag` with one frame.
    pub(super) fn requeue_through(&mut self, out: &mut BytesMut, tag: u64) {
        // The nack would cover them too.
        self.encode_acks(out);
        let covered = self.unsettled.partition_point(|(unsettled, _)| *unsettled <= tag);
        let last = self.unsettled.drain(..covered).next_back();
        if let Some((last, _)) = last {
            self.frames += 1;
            encode::basic_nack_multiple(out, self.channel, last);
        }
    }

    pub(super) fn reject(&mut self, out: &mut BytesMut, tag: u64, requeue: bool) {
        self.begin_refusal(out, tag);
        encode::basic_reject(out, self.channel, tag, requeue);
    }

    /// Accounts for the nack or reject that the caller encodes next.
    fn begin_refusal(&mut self, out: &mut BytesMut, tag: u64) {
        self.encode_acks(out);
        self.remove(tag);
        self.frames += 1;
    }

    /// Encodes the kept acks. Returns the number of ack and nack frames encoded so far.
    pub(super) fn encode_acks(&mut self, out: &mut BytesMut) -> u64 {
        let oldest = self.unsettled.front().map_or(u64::MAX, |(tag, _)| *tag);
        let mut covered = 0;
        let mut highest = 0;
        let mut acks = std::mem::take(&mut self.acks);
        for tag in acks.drain(..) {
            if tag < oldest {
                (covered, highest) = (covered + 1, highest.max(tag));
            } else {
                self.encode_ack(out, tag, false);
            }
        }
        self.acks = acks;
        if covered > 0 {
            self.encode_ack(out, highest, covered > 1);
        }
        self.frames
    }

    /// Forgets the deliveries of a closed channel, which the broker requeues.
    pub(super) fn clear(&mut self) {
        (self.unsettled, self.acks) = Default::default();
    }

    fn remove(&mut self, tag: u64) -> bool {
        if self.unsettled.front().is_some_and(|(oldest, _)| *oldest == tag) {
            return self.unsettled.pop_front().is_some();
        }
        let found = self.unsettled.binary_search_by_key(&tag, |(tag, _)| *tag);
        found.is_ok_and(|index| self.unsettled.remove(index).is_some())
    }

    fn encode_ack(&mut self, out: &mut BytesMut, tag: u64, multiple: bool) {
        self.frames += 1;
        encode::basic_ack(out, self.channel, tag, multiple);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use amq_protocol::{
        frame::{AMQPFrame, parse_frame},
        protocol::{AMQPClass, basic::AMQPMethod},
    };

    use super::*;

    /// Settles deliveries as RabbitMQ does.
    #[derive(Default)]
    struct Broker {
        unsettled: BTreeSet<u64>,
        acked: BTreeSet<u64>,
        frames: u64,
    }

    impl Broker {
        fn read(&mut self, out: &mut BytesMut) {
            let bytes = out.split();
            let mut rest = &bytes[..];
            while !rest.is_empty() {
                let (after, frame) = parse_frame(rest).unwrap();
                rest = after;
                self.frames += 1;
                match frame {
                    AMQPFrame::Method(7, AMQPClass::Basic(AMQPMethod::Ack(ack))) => {
                        let tag = ack.delivery_tag;
                        assert!(self.unsettled.contains(&tag), "unknown delivery tag {tag}");
                        let first = if ack.multiple { 0 } else { tag };
                        self.acked.extend(self.unsettled.extract_if(first..=tag, |_| true));
                    }
                    AMQPFrame::Method(7, AMQPClass::Basic(AMQPMethod::Nack(nack))) => {
                        assert!(!nack.multiple && self.unsettled.remove(&nack.delivery_tag));
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    #[test]
    fn coalesced_acks_cover_exactly_acked_deliveries() {
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut ledger = Ledger::new(7);
            let mut out = BytesMut::new();
            let mut broker = Broker::default();
            let mut held = Vec::new();
            let mut acked = BTreeSet::new();
            for tag in 1..200 {
                ledger.delivered(tag);
                broker.unsettled.insert(tag);
                held.push(tag);
                for _ in 0..random.usize(..3).min(held.len()) {
                    let tag = held.remove(random.usize(..held.len().min(4)));
                    if random.u8(..8) == 0 {
                        ledger.nack(&mut out, tag, random.bool());
                    } else {
                        ledger.ack(&mut out, tag);
                        acked.insert(tag);
                    }
                }
                if random.u8(..5) == 0 {
                    let frames = ledger.encode_acks(&mut out);
                    broker.read(&mut out);
                    assert_eq!((&broker.acked, broker.frames), (&acked, frames), "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn acks_below_the_oldest_unsettled_delivery_share_a_frame() {
        let mut ledger = Ledger::new(7);
        let mut out = BytesMut::new();
        (1..=100).for_each(|tag| ledger.delivered(tag));
        (1..=100).rev().filter(|tag| *tag != 98).for_each(|tag| ledger.ack(&mut out, tag));
        assert_eq!(ledger.encode_acks(&mut out), 3, "1 to 97, 99 and 100");
    }

    #[test]
    fn deferred_acks_are_due_at_an_eighth_of_the_prefetch() {
        for (prefetch, due_at) in [(1, 1), (15, 1), (16, 2), (200, 25), (u16::MAX, 32)] {
            let mut ledger = Ledger::new(7);
            let mut out = BytesMut::new();
            for tag in 1..=due_at {
                ledger.delivered(tag);
                ledger.ack(&mut out, tag);
                assert_eq!(ledger.is_due(prefetch), tag == due_at, "ack {tag} of {prefetch}");
            }
        }
    }
}
