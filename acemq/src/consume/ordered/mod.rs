//! The discipline of ordered consumers: no message overtakes an earlier one with its ordering key.
//!
//! A copy would go to the tail of the queue, so a failed message is held in the consumer until its next
//! attempt, and later messages with its key wait behind it. Only a message that has ended is copied.
//!
//! A nack could reorder messages too, and a cancel would let a standby consumer start on later ones. So
//! this consumer gives messages back in one way only: it waits for its handlers, and then closes its
//! channel, which requeues the rest in order. It does that for a pause, for a new prefetch, for a halted
//! partition, to [leave the queue](handover) to a replica that can reach its store, and to
//! [balance](mod@balance) partitions.

mod balance;
mod discipline;
mod handover;
mod key;
mod redeliveries;
mod replicas;

pub(super) use self::discipline::{Ordered, OrderedSettings};
pub(crate) use self::{
    balance::{Partition, balance},
    key::OrderedBy,
};
