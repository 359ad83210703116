//! One dead letter, and its editor.
//!
//! The editor sends exactly what it shows, in UTF-8 and uncompressed. It refuses text that the
//! message's charset would change. A link to a message works for as long as the message is in the
//! snapshot.

use acemq::replay::QueuedMessage;
use axum::{
    body::Bytes,
    extract::Path,
    http::{StatusCode, Uri},
    response::Redirect,
};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    moves::{self, Edit},
    parameters::Parameters,
    parts::{
        act, ago, amount, body, draft_note, field, moment, read_button, text_form, trace_link,
    },
    request::{Page, State, draft, form, home, link, query, queue_path},
    view::{View, prose},
};
use crate::{
    avro::AvroText,
    commands::{
        console::{
            actions::Target,
            app::App,
            decode::{decode, header_texts},
            snapshot::{Stored, id_of},
        },
        dlq::{
            edit::check_edit,
            unanswered::{self, is_unanswered},
        },
    },
    failure::{Failure, Result},
    output::{Body, size},
};

const USE_THE_CLI: &str = "use `acemq dlq replay --body-file`";

/// A message of the current snapshot.
struct Found {
    message: QueuedMessage,
    /// The size of the body in the queue. The snapshot has only the start of a large one.
    size: usize,
    avro: Option<AvroText>,
    list: String,
    path: String,
    /// Selects exactly this message, in this snapshot.
    selected: Parameters,
}

impl Found {
    async fn at(app: &App, (queue, fingerprint): &(String, String), uri: &Uri) -> Page<Self> {
        home(app, queue)?;
        let at = query::<Parameters>(uri)?;
        let list = queue_path("dead-letters", queue);
        if let Some(snapshot) = app.indexed(queue).snapshot
            && let Some(Stored { message, size, avro }) =
                snapshot.find(fingerprint, at.position).await?
        {
            let selected = Parameters {
                position: Some(message.position().cast_signed()),
                snapshot: Some(snapshot.id.clone()),
                ..at.place()
            };
            return Ok(Self {
                message,
                size,
                avro,
                path: format!("{list}/{fingerprint}"),
                list,
                selected,
            });
        }
        let missing = html! {
            div.notice.bad.offer role="alert" {
                div {
                    strong { "This message is not in the snapshot." }
                    p {
                        "It was replayed or discarded, or " a href=(list) { (queue) } " has to be read first."
                        @if app.indexed(queue).is_quorum { " Reading a quorum queue can reorder its messages." }
                    }
                }
                (read_button(app, queue, &uri.to_string(), false))
            }
        };
        Err(View::new("Not Found", missing).status(StatusCode::NOT_FOUND).live())
    }

    fn link(&self, suffix: &str) -> String {
        let at = Parameters { snapshot: None, ..self.selected.clone() };
        link(&format!("{}{suffix}", self.path), &at)
    }

    fn is_truncated(&self) -> bool {
        self.message.body().len() < self.size
    }

    fn editable(&self) -> Result<String> {
        let body = decode(&self.message);
        let text = match self.is_truncated() {
            true => Err("it is larger than 256 KiB"),
            false => body.editable(),
        };
        text.map(Into::into).map_err(|why| {
            Failure::usage(format!("the body cannot be edited here: {why}")).help(USE_THE_CLI)
        })
    }
}

pub(super) async fn show(app: State, Path(path): Path<(String, String)>, uri: Uri) -> Page {
    let found = Found::at(&app, &path, &uri).await?;
    let Found { message, list, selected, .. } = &found;
    let decoded = decode(message).with_avro(found.avro.clone());
    let headers = message.envelope().headers();
    let is_done = message.reason().is_some_and(is_unanswered);
    let replay_style = if is_done { "" } else { "primary" };
    let editable = app.may_act().then(|| found.editable());
    let content = html! {
        p.crumb { a href=(link(list, &selected.place())) { (path.0) } }
        div.title {
            h1 { (id_of(message)) }
            div.buttons {
                @if message.has_id() { (trace_link(message.id())) }
                (act(&app, &link(&format!("{list}/replay"), selected), replay_style, "Replay…"))
                @if matches!(editable, Some(Ok(_))) {
                    a.button href=(found.link("/edit")) { "Edit and replay…" }
                }
                (act(&app, &link(&format!("{list}/discard"), selected), "danger", "Discard…"))
            }
        }
        div.notice.bad #reason { (message.reason().unwrap_or("No reason was recorded.")) }
        @if is_done { div.notice.warning { (prose(unanswered::ADVICE)) } }
        div.columns {
            div {
                section.card #body {
                    h2 { "Body" }
                    p.muted {
                        @if found.is_truncated() {
                            (message.content_type().unwrap_or("No content type")) ", " (size(found.size))
                            "; the snapshot has only the first " (size(message.body().len()))
                        } @else { (Body::new(message.content_type(), message.body()).summary()) }
                        @if let Some(note) = &decoded.note { "; " (note) }
                    }
                    (body(&decoded))
                    @if let Some(Err(why)) = &editable {
                        p.muted { (prose(why.text())) " " (prose(USE_THE_CLI)) }
                    }
                }
                section.card #headers {
                    h2 { "Headers" }
                    dl { @for (name, value) in header_texts(headers) { (field(name, Some(value))) } }
                    @if headers.is_empty() { p.muted { "None." } }
                }
            }
            div {
                section.card #route { h2 { "Attempts and route" } (route(message)) }
                section.card #properties { h2 { "Properties" } (properties(message)) }
            }
        }
    };
    Ok(View::new(id_of(message), content).refresh(5_000))
}

fn route(message: &QueuedMessage) -> Html {
    let envelope = message.envelope();
    let exchange = message.original_exchange();
    let replayed = envelope.replayed();
    let replays = html! {
        (amount(replayed.count, "time"))
        @if let Some(from) = &replayed.from { ", last from " (from) }
        @if let Some(at) = replayed.at { ", " (ago(at)) }
    };
    let steps = envelope.route().map(|route| {
        html! { ol.steps { @for (at, step) in route.steps.iter().enumerate() {
            li aria-current=[(at == route.position).then_some("step")] { (step) }
        } } }
    });
    html! {
        dl {
            (field("Attempts", Some(envelope.attempt())))
            (field("Published", message.timestamp().map(moment)))
            (field("Failed", message.failed_at().map(moment)))
            (field("Replayed", (replayed.count > 0).then_some(replays)))
            (field("Origin", envelope.origin()))
            (field("Exchange", Some(if exchange.is_empty() { "(default)" } else { exchange })))
            (field("Routing key", Some(message.original_routing_key())))
            (field("Pipeline", steps))
            (field("Dead-lettered from", message.dead_lettered_from()))
        }
    }
}

fn properties(message: &QueuedMessage) -> Html {
    let envelope = message.envelope();
    let properties = message.properties();
    // Without an id, the envelope's correlation id is generated too.
    let correlation = message.has_id().then(|| envelope.correlation_id());
    html! {
        dl {
            (field("Type", Some(format!("{} v{}", envelope.message_type(), envelope.version()))))
            (field("Correlation id", correlation.or_else(|| properties.correlation_id())))
            (field("Caused by", envelope.causation_id()))
            (field("Ordering key", envelope.ordering_key()))
            (field("Reply to", envelope.reply_to()))
            (field("Claim", envelope.claim()))
            (field("Content encoding", properties.content_encoding()))
            (field("Delivery mode", properties.delivery_mode()))
            (field("Priority", properties.priority()))
            (field("Expiration", properties.expiration().map(|ttl| format!("{ttl:?}"))))
            (field("User id", properties.user_id()))
            (field("App id", properties.app_id()))
        }
    }
}

pub(super) async fn edit(app: State, Path(path): Path<(String, String)>, uri: Uri) -> Page {
    if !app.may_act() {
        let advice = "start it without --read-only to edit";
        return Err(View::problem(StatusCode::FORBIDDEN, "the console is read-only", advice));
    }
    let draft = draft(&app, &uri)?;
    let seen = query(&uri)?;
    let found = Found::at(&app, &path, &uri).await.map_err(|refusal| match &draft {
        Some(text) => editor(&app, &path, "message", &seen, text, true).refusing(refusal),
        None => refusal,
    })?;
    let original = found.editable()?;
    let text = draft.as_ref().unwrap_or(&original);
    Ok(editor(&app, &path, id_of(&found.message), &found.selected, text, draft.is_some()))
}

fn editor(
    app: &App,
    (queue, fingerprint): &(String, String),
    id: &str,
    selected: &Parameters,
    text: &str,
    is_draft: bool,
) -> View {
    let list = queue_path("dead-letters", queue);
    let path = format!("{list}/{fingerprint}");
    let message = link(&path, &Parameters { snapshot: None, ..selected.clone() });
    let action = link(&format!("{path}/edit"), selected);
    let fields = html! {
        // The HTML parser drops the first line break of a text area.
        label {
            span { "Body " (draft_note(&path, &action, is_draft)) }
            textarea name="body" data-draft=(path) rows="20" spellcheck="false" autofocus { "\n" (text) }
        }
        div.buttons {
            button.primary { "Preview replay" }
            a.button href=(message) data-drops=(path) { "Cancel" }
        }
    };
    let content = html! {
        p.crumb { a href=(link(&list, &selected.place())) { (queue) } }
        h1 { "Edit " (id) }
        section.card {
            p.muted {
                "The copy keeps its id, headers and content type. "
                "The original is removed once the broker confirms the copy."
            }
            (text_form(app, &action, fields))
        }
    };
    View::new(format!("Edit {id}"), content)
}

#[derive(Deserialize)]
struct Edited {
    body: String,
}

/// Leads to the preview, or shows the editor again with the typed text.
pub(super) async fn preview(
    app: State,
    Path(path): Path<(String, String)>,
    uri: Uri,
    fields: Bytes,
) -> Page<Redirect> {
    let target = Target::Origin(home(&app, &path.0)?.to_owned());
    let Edited { body } = form(&fields)?;
    let seen = query::<Parameters>(&uri)?;
    let found = Found::at(&app, &path, &uri)
        .await
        .map_err(|refusal| editor(&app, &path, "message", &seen, &body, true).refusing(refusal))?;
    let Found { message, selected, .. } = &found;
    let previewed = async {
        let edit = Edit {
            body: checked(&found, &seen, &body)?,
            editor: found.link("/edit"),
            draft_key: found.path.clone(),
        };
        moves::preview(&app, &path.0, target, selected, selected.selection()?, Some(edit)).await
    };
    previewed.await.map_err(|refusal| {
        editor(&app, &path, id_of(message), selected, &body, true).refusing(refusal)
    })
}

/// The body to send for a text that was typed for the message in `seen`.
fn checked(found: &Found, seen: &Parameters, typed: &str) -> Result<String> {
    if (&seen.snapshot, seen.position) != (&found.selected.snapshot, found.selected.position) {
        return Err(Failure::usage("the snapshot has changed, but still holds this message")
            .help("preview the replay again to continue"));
    }
    // Browsers submit every line break as CRLF.
    let body = match found.editable()?.contains("\r\n") {
        true => typed.to_owned(),
        false => typed.replace("\r\n", "\n"),
    };
    check_edit(&found.message, body.as_bytes(), None).map_err(|refused| {
        Failure::usage(refused.text())
            .help(format!("correct the body, or {USE_THE_CLI} with another --content-type"))
    })?;
    Ok(body)
}
