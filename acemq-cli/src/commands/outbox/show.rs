//! `acemq outbox show`: one record with its headers and body.

use acemq::OutboxRecord;
use acemq_sql::{OutboxEntry, RecordState, SqlDatabase, SqlOutbox};
use clap::Args;
use serde::Serialize;
use serde_json::{Map, Value};

use super::records::{destination, state_name};
use crate::{
    exit::Exit,
    failure::{Failure, Result},
    output::{Body, Output, header_value, timestamp, when},
    store::Store,
};

/// Show a record's state, last error, headers and body
///
/// Works for a record in any state, and does not claim it.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct Show {
    /// Id of the record
    id: String,
    /// Print only the body; unchanged when written to a file or pipe
    #[arg(long, conflicts_with = "json")]
    body_only: bool,
}

const EXAMPLES: &str = "\
Examples:
  acemq outbox show order-17
  acemq outbox show order-17 --body-only > body.json";

#[derive(Serialize)]
struct RecordView<'a> {
    id: &'a str,
    state: &'static str,
    exchange: &'a str,
    routing_key: &'a str,
    attempts: u32,
    /// The due time of a delayed record.
    created_at: String,
    reason: Option<&'a str>,
    headers: Map<String, Value>,
    content_type: &'a str,
    #[serde(flatten)]
    body: Body<'a>,
}

impl Show {
    pub(super) async fn run(
        self,
        outbox: &SqlOutbox<impl SqlDatabase>,
        store: &Store<'_>,
    ) -> Result {
        let entry = store.bounded_call(outbox.entries(&[&self.id])).await?.pop();
        let state = store.bounded_call(outbox.state_of(&self.id)).await?;
        let Some((OutboxEntry { attempts, last_error, record, .. }, state)) = entry.zip(state)
        else {
            let text = format!("record {} is not in the outbox", self.id);
            return Err(Failure::new(Exit::NotFound, text)
                .help(format!("{} lists the stuck records", store.command("stuck"))));
        };
        let record = record?;
        let output = store.output();
        if self.body_only {
            return output.bytes(record.body(), false);
        }
        let headers =
            record.headers().iter().map(|(name, value)| (name.clone(), header_value(value)));
        let view = RecordView {
            id: record.id(),
            state: state_name(state),
            exchange: record.exchange(),
            routing_key: record.routing_key(),
            attempts,
            created_at: timestamp(record.created_at()),
            reason: last_error.as_deref(),
            headers: headers.collect(),
            content_type: record.content_type(),
            body: Body::new(Some(record.content_type()), record.body()),
        };
        if output.is_json() { output.object(&view) } else { view.print(&record, state, output) }
    }
}

impl RecordView<'_> {
    fn print(&self, record: &OutboxRecord, state: RecordState, output: &Output) -> Result {
        output.fields([
            ("record", self.id.to_owned()),
            ("state", self.state.to_owned()),
            ("to", destination(self.exchange, self.routing_key)),
            (
                if state == RecordState::Scheduled { "due" } else { "added" },
                when(record.created_at()),
            ),
            ("attempts", self.attempts.to_string()),
            ("reason", self.reason.unwrap_or_default().to_owned()),
            ("body", self.body.summary()),
        ])?;
        output.line("")?;
        for (name, value) in &self.headers {
            match value {
                Value::String(text) => output.line(format!("{name}={text}"))?,
                value => output.line(format!("{name}={value}"))?,
            }
        }
        if !self.headers.is_empty() {
            output.line("")?;
        }
        output.body(&self.body)
    }
}
