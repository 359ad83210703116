//! The stream consumer. Its public module is [`crate::streams`].

mod builder;
mod checkpoint;
mod component;
mod consumer;
mod counters;
mod fence;
mod filter;
mod offset;
mod probe;
mod progress;
mod reader;
mod recreation;
mod saving;
mod settle;
mod status;
mod subscribe;
mod supervisor;
mod support;

pub(crate) use self::support::require_streams;
pub use self::{
    builder::{StartStreamConsumer, StreamConsumerBuilder},
    checkpoint::{MemoryStreamCheckpoints, StreamCheckpointStore, TransactionalCheckpointStore},
    consumer::StreamConsumer,
    counters::StreamCounters,
    filter::STREAM_FILTER_VALUE,
    offset::StreamOffset,
    status::{StreamGap, StreamStop},
};
