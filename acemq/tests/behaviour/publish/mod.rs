//! Publishing, on every broker.

mod batches;
mod interceptors;
mod metrics;
mod outstanding;
mod required_header;
mod sending;
