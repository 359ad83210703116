//! Pipelines, on every broker.

mod bench;
mod failing;
mod hop_ids;
mod idempotency;
mod routes;
mod running;
mod setup;
