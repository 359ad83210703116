//! Consumers, on every broker.

pub(crate) mod ack_timeout;
mod batches;
mod closing;
mod coalescing;
mod consuming;
mod crashes;
mod destination;
#[cfg(feature = "encryption")]
mod encrypted;
mod faults;
pub(crate) mod fixture;
mod fleet;
mod flow_control;
#[cfg(all(feature = "toml", feature = "xml", feature = "yaml"))]
mod formats;
pub(crate) mod gate;
mod group;
mod idempotency;
mod interceptors;
pub(crate) mod losses;
mod many;
mod mistakes;
mod moved;
mod nesting;
mod own_store;
mod pausing;
mod priorities;
mod quorum_waits;
pub(crate) mod recovering;
mod rejecting;
mod retrying;
#[cfg(feature = "avro")]
mod schemas;
mod series;
mod service;
mod set_aside;
pub(crate) mod spy;
mod stranded;
mod telemetry;
mod time;
mod types;
