//! Pipelines, on every broker.

mod failing;
mod fixture;
mod hop_ids;
mod idempotency;
mod routes;
mod running;
mod setup;
