//! The rows that compare acemq with a reference.

mod add;
mod batch;
mod claim;
mod claim_check;
mod coalesced;
mod codec;
mod commit_to_broker;
mod consume;
mod growth;
mod idempotency;
mod memory;
mod ordered;
mod ordering_key;
mod pipeline;
mod program_relay;
mod publish_pipelined;
mod publish_serial;
mod relay;
mod request;
mod retry;
mod scheduler;
mod telemetry;
mod transactional;

pub(crate) use self::{
    consume::{close, consumer},
    relay::baseline::in_batches as baseline_relay,
};
use crate::row::Row;

pub(crate) fn all() -> Vec<Row> {
    let groups = [
        publish_serial::rows(),
        publish_pipelined::rows(),
        consume::rows(),
        ordered::rows(),
        retry::rows(),
        request::rows(),
        pipeline::rows(),
        scheduler::rows(),
        add::rows(),
        relay::rows(),
        commit_to_broker::rows(),
        program_relay::rows(),
        claim::rows(),
        idempotency::rows(),
        coalesced::rows(),
        transactional::rows(),
        batch::rows(),
        ordering_key::rows(),
        claim_check::rows(),
        codec::rows(),
        telemetry::rows(),
        memory::rows(),
        growth::rows(),
    ];
    groups.into_iter().flatten().collect()
}
