//! The operations within a case, as the runner writes them. Unknown arguments are ignored.

use std::{collections::HashMap, path::PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value};

pub(crate) const OPS: [&str; 16] = [
    "hello",
    "begin",
    "end",
    "metrics",
    "publish",
    "outbox",
    "schedule",
    "request",
    "consume",
    "consumeGroup",
    "handled",
    "declareStream",
    "readStream",
    "replay",
    "pipeline",
    "claimCheck",
];

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Op {
    Publish(Outgoing),
    Outbox(Outgoing),
    Schedule {
        delay_ms: u64,
        #[serde(flatten)]
        message: Outgoing,
    },
    Request {
        timeout_ms: u64,
        #[serde(flatten)]
        message: Outgoing,
    },
    #[serde(alias = "consumeGroup")]
    Consume(Consume),
    Handled {
        handle: String,
    },
    DeclareStream {
        queue: String,
        max_age_ms: u64,
    },
    ReadStream {
        queue: String,
        handle: String,
        offset: Offset,
        #[serde(default)]
        behaviour: Behaviour,
    },
    Replay {
        from: String,
        queue: String,
        ids: Vec<String>,
    },
    Pipeline {
        name: String,
        steps: Vec<String>,
        handle: String,
        #[serde(default)]
        behaviour: HashMap<String, Behaviour>,
    },
    ClaimCheck {
        directory: PathBuf,
        threshold_bytes: usize,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outgoing {
    pub(crate) exchange: String,
    pub(crate) routing_key: String,
    pub(crate) body: Value,
    #[serde(default)]
    pub(crate) envelope: Envelope,
    pub(crate) mandatory: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Envelope {
    pub(crate) id: Option<String>,
    pub(crate) r#type: Option<String>,
    pub(crate) version: Option<u32>,
    pub(crate) correlation_id: Option<String>,
    pub(crate) causation_id: Option<String>,
    pub(crate) headers: Map<String, Value>,
}

#[derive(Deserialize)]
pub(crate) struct Consume {
    pub(crate) queue: String,
    pub(crate) handle: String,
    pub(crate) prefetch: u16,
    /// The number of members of a consumer group.
    pub(crate) size: Option<usize>,
    pub(crate) retry: Option<Retry>,
    #[serde(default)]
    pub(crate) behaviour: Behaviour,
    #[serde(default)]
    pub(crate) idempotent: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Retry {
    pub(crate) max_attempts: u32,
    pub(crate) delay_ms: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Behaviour {
    pub(crate) sleep_ms: u64,
    /// How many calls fail, by `body.id`.
    pub(crate) fail_first: HashMap<String, u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Offset {
    First,
    Next,
}
