//! The rows that compare acemq with a reference.

mod add;
mod add_all;
mod add_keyed;
mod batch;
mod bulk_api;
mod commit_to_broker;
mod consume;
mod mariadb;
mod ordered;
mod ordered_latency;
mod ordering_key;
mod publish_pipelined;
mod publish_serial;
mod purge;
mod redelivered;
mod relay;
mod saga_commits;
mod saga_state;
mod sharing;
mod transactional;

pub(crate) use self::{
    consume::{PREFETCH, close},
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
        add::rows(),
        add_all::rows(),
        add_keyed::rows(),
        purge::rows(),
        saga_commits::rows(),
        saga_state::rows(),
        relay::rows(),
        commit_to_broker::rows(),
        transactional::rows(),
        mariadb::rows(),
        batch::rows(),
        bulk_api::rows(),
        sharing::rows(),
        ordering_key::rows(),
        ordered_latency::rows(),
    ];
    groups.into_iter().flatten().collect()
}
