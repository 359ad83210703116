//! The messages between the steps, and the events.

use acemq::Event;
use serde::{Deserialize, Serialize};

/// The pipeline's input.
#[derive(Serialize, Deserialize)]
pub(crate) struct Upload {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// The output of `extract`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Extract {
    pub(crate) name: String,
    pub(crate) words: i64,
    pub(crate) is_draft: bool,
}

/// A later release can add a field with a default.
pub(crate) const INDEXED_SCHEMA: &str = r#"{"type": "record", "name": "Indexed", "fields": [
    {"name": "name", "type": "string"},
    {"name": "words", "type": "long"}]}"#;

#[derive(Serialize, Deserialize)]
pub(crate) struct Indexed {
    pub(crate) name: String,
    pub(crate) words: i64,
}

impl Event for Indexed {
    const EXCHANGE: &str = "document-events";
    const TYPE: &str = "document.indexed";
    const CUSTOM_CODEC: bool = true;
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ApprovalOverdue {
    pub(crate) name: String,
}

impl Event for ApprovalOverdue {
    const EXCHANGE: &str = "document-events";
    const TYPE: &str = "approval.overdue";
}
