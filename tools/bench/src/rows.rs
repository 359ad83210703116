//! The rows that compare acemq with a reference.

mod add;
mod add_all;
mod add_keyed;
mod batch;
mod bulk_api;
mod claim;
mod coalesced;
mod commit_to_broker;
mod consume;
mod driver;
mod faults;
mod idempotency;
mod mariadb;
mod ordered;
mod ordered_latency;
mod ordering_key;
mod partitions;
mod pipeline;
mod portable;
mod program_commands;
mod program_relay;
mod publish_pipelined;
mod publish_serial;
mod purge;
mod rate_limit;
mod redelivered;
mod relay;
mod request;
mod retry;
mod saga;
mod saga_commits;
mod saga_state;
mod sharing;
mod slow_partitions;
mod sqlite;
mod stream;
mod subscribe;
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
        subscribe::rows(),
        redelivered::rows(),
        ordered::rows(),
        partitions::rows(),
        slow_partitions::rows(),
        retry::rows(),
        request::rows(),
        pipeline::rows(),
        add::rows(),
        add_all::rows(),
        add_keyed::rows(),
        purge::rows(),
        timer::rows(),
        saga::rows(),
        saga_commits::rows(),
        saga_state::rows(),
        relay::rows(),
        commit_to_broker::rows(),
        program_relay::rows(),
        program_commands::rows(),
        claim::rows(),
        idempotency::rows(),
        coalesced::rows(),
        rate_limit::rows(),
        transactional::rows(),
        mariadb::rows(),
        sqlite::rows(),
        driver::rows(),
        portable::rows(),
        batch::rows(),
        bulk_api::rows(),
        stream::rows(),
        sharing::rows(),
        ordering_key::rows(),
        ordered_latency::rows(),
        faults::rows(),
    ];
    groups.into_iter().flatten().collect()
}
