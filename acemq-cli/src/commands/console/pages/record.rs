//! One outbox record.

use acemq::OutboxRecord;
use acemq_sql::RecordState;
use axum::http::Uri;
use maud::{Html, html};
use serde::Deserialize;

use super::{
    parts::{act, body, field, moment, trace_link},
    request::{Page, State, link, query},
    view::{View, prose},
};
use crate::{
    avro::AvroText,
    commands::{
        console::decode::{decode_body, header_texts},
        outbox::records::{destination, state_name},
    },
    output::Body,
};

#[derive(Deserialize)]
struct Which {
    table: String,
    id: String,
}

fn href(table: &str, id: &str) -> String {
    link("/outbox/record", &[("table", table), ("id", id)])
}

pub(super) fn anchor(table: &str, id: &str) -> Html {
    html! { a.id.line href=(href(table, id)) title=(id) data-row { (id) } }
}

pub(super) async fn show(app: State, uri: Uri) -> Page {
    let Which { table, id } = query(&uri)?;
    let (entry, state) = app.stores()?.record(&table, &id).await?;
    let retry =
        link("/outbox/retry", &[("table", &table), ("id", &id), ("from", &href(&table, &id))]);
    let record = entry.record.as_ref();
    let avro = match record {
        Ok(record) => app.registry()?.decode(Some(record.content_type()), record.body()).await,
        Err(_) => None,
    };
    let time = if state == RecordState::Scheduled { "Due" } else { "Added" };
    let content = html! {
        p.crumb { a href="/outbox" { "Outbox" } }
        div.title {
            h1 { (id) }
            div.buttons {
                span #status .badge.(state_name(state)) { (state_name(state)) }
                (trace_link(&id))
                @if state == RecordState::Exhausted { (act(&app, &retry, "primary", "Retry…")) }
            }
        }
        @if let Some(error) = entry.last_error.as_ref().filter(|_| state != RecordState::Published) {
            @if entry.attempts > 0 { div.notice.bad #reason { (error) } }
            @else { div.notice #reason { "Retried after this error: " (error) } }
        }
        div.columns {
            div { @match record {
                Ok(record) => (payload(record, avro)),
                Err(error) => div.notice.bad role="alert" { (prose(&error.to_string())) },
            } }
            div { section.card { h2 { "Record" } dl {
                (field("Table", Some(&table)))
                (field("Destination", record.ok().map(|record| destination(record.exchange(), record.routing_key()))))
                (field(time, record.ok().map(|record| moment(record.created_at()))))
                (field("Failed attempts", Some(entry.attempts)))
            } } }
        }
    };
    Ok(View::new(id, content).refresh(5_000))
}

fn payload(record: &OutboxRecord, avro: Option<AvroText>) -> Html {
    let content_type = Some(record.content_type());
    let decoded = decode_body(content_type, record.body()).with_avro(avro);
    html! {
        section.card #body {
            h2 { "Body" }
            p.muted {
                (Body::new(content_type, record.body()).summary())
                @if let Some(note) = &decoded.note { "; " (note) }
            }
            (body(&decoded))
        }
        section.card #headers {
            h2 { "Headers" }
            dl.wide { @for (name, value) in header_texts(record.headers()) { (field(name, Some(value))) } }
        }
    }
}
