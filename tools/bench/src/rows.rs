//! The rows that compare acemq with a reference.

mod add;
mod batch;
mod claim;
mod coalesced;
mod commit_to_broker;
mod consume;
mod driver;
mod growth;
mod idempotency;
mod ordered;
mod ordered_latency;
mod ordering_key;
mod partitions;
mod pipeline;
mod portable;
mod program_relay;
mod publish_pipelined;
mod publish_serial;
mod redelivered;
mod relay;
mod request;
mod retry;
mod saga;
mod saga_commits;
mod scheduler;
mod sharing;
mod slow_partitions;
mod timer;
mod transactional;

pub(crate) use self::{
    consume::{PREFETCH, close, consumer},
    relay::baseline::in_batches as baseline_relay,
};
use crate::row::Row;

pub(crate) fn all() -> Vec<Row> {
    let groups = [
        publish_serial::rows(),
        publish_pipelined::rows(),
        consume::rows(),
        redelivered::rows(),
        ordered::rows(),
        partitions::rows(),
        slow_partitions::rows(),
        retry::rows(),
        request::rows(),
        pipeline::rows(),
        scheduler::rows(),
        add::rows(),
        timer::rows(),
        saga::rows(),
        saga_commits::rows(),
        relay::rows(),
        commit_to_broker::rows(),
        program_relay::rows(),
        claim::rows(),
        idempotency::rows(),
        coalesced::rows(),
        transactional::rows(),
        driver::rows(),
        portable::rows(),
        batch::rows(),
        sharing::rows(),
        ordering_key::rows(),
        ordered_latency::rows(),
        growth::rows(),
    ];
    groups.into_iter().flatten().collect()
}
