//! The stream consumer. Its public module is [`crate::streams`].

mod builder;
mod checkpoint;
mod consumer;
mod counters;
mod doubt;
mod filter;
mod handle;
mod offset;
mod part;
mod probe;
mod progress;
mod runtime;
mod saving;
mod subscribe;
mod support;
mod work;

pub(crate) use self::support::require_streams;
pub use self::{
    builder::{StartStreamConsumer, StreamConsumerBuilder},
    checkpoint::{MemoryStreamCheckpoints, StreamCheckpointStore, TransactionalCheckpointStore},
    consumer::{StreamConsumer, StreamGap, StreamStop},
    counters::StreamCounters,
    filter::STREAM_FILTER_VALUE,
    offset::StreamOffset,
};
