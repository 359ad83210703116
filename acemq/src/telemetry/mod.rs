//! Metrics and tracing.
//!
//! acemq records metrics through the `metrics` facade and spans through `tracing`. Names and
//! outcomes match the AceMQ libraries for other languages, so they can share a dashboard. The
//! `opentelemetry` feature propagates W3C trace context in message headers.
//!
//! ```
//! # let recorder = metrics::NoopRecorder;
//! metrics::set_global_recorder(recorder)?;
//! acemq::describe_metrics();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod backlog;
mod bounded;
mod components;
mod connection;
mod consume;
mod event;
mod gauged;
mod generated;
mod meters;
mod names;
#[cfg_attr(not(feature = "opentelemetry"), path = "no_otel.rs")]
mod otel;
mod outcome;
mod rate_limit;
mod recorder;
pub(crate) mod saga_endings;
pub(crate) mod saga_trace;
mod sampled;
mod schedule;
mod shared;
mod span;
#[cfg(feature = "opentelemetry")]
mod trace_context;

pub use self::names::describe_metrics;
pub(crate) use self::{
    backlog::{Backlog, BacklogGauges},
    components::ComponentGauges,
    connection::{ConnectionLabel, ConnectionMeter},
    consume::ConsumeMeter,
    event::SpanEvent,
    gauged::Gauged,
    meters::{Meters, OutboxMeter, PipelineMeter, PublishMeter, RequestMeter},
    otel::end_trace,
    outcome::{ConsumeOutcome, OutboxOutcome, Outcome, PublishOutcome, RequestOutcome, RunOutcome},
    rate_limit::RateLimitMeter,
    recorder::is_recording,
    sampled::{SAMPLE_INTERVAL, SAMPLE_LIMIT, SampledGauges},
    schedule::{ScheduleMeter, ScheduleOutcome},
    span::{Cause, MessageSpan, Operation},
};
