//! Previews of replaying or discarding dead letters.

use std::time::SystemTime;

use axum::{body::Bytes, extract::Path, http::Uri, response::Redirect};

use super::{
    dead_letters,
    parameters::Parameters,
    parts::amount,
    request::{Page, State, conflict, form, home, link, propose, query, queue_path},
};
use crate::{
    commands::{
        console::{
            actions::{Move, Preview, Target, Task},
            app::App,
            shared::random_id,
            snapshot::Selection,
        },
        dlq::{retention, unanswered},
    },
    failure::Failure,
    output::timestamp_in_seconds,
};

/// A new body, and the page on which it was typed.
pub(super) struct Edit {
    pub(super) body: String,
    pub(super) editor: String,
    pub(super) draft_key: String,
}

pub(super) async fn replay(
    app: State,
    Path(queue): Path<String>,
    uri: Uri,
    fields: Bytes,
) -> Page<Redirect> {
    let target = Target::Origin(home(&app, &queue)?.to_owned());
    preview_listed(&app, &queue, target, &query(&uri)?, &fields).await
}

pub(super) async fn discard(
    app: State,
    Path(queue): Path<String>,
    uri: Uri,
    fields: Bytes,
) -> Page<Redirect> {
    home(&app, &queue)?;
    let folder = app.discard_dir.as_ref().ok_or_else(|| {
        Failure::usage("there is no directory in which to save discarded messages")
            .help("restart the console with --discard-dir")
    })?;
    let time = timestamp_in_seconds(SystemTime::now()).replace(':', "");
    let file = folder.join(format!("discarded-{time}-{:.8}.jsonl", random_id()?));
    preview_listed(&app, &queue, Target::File(file), &query(&uri)?, &fields).await
}

/// Leads to the preview, or shows the list again with the reason why there is none.
async fn preview_listed(
    app: &App,
    queue: &str,
    target: Target,
    parameters: &Parameters,
    fields: &[u8],
) -> Page<Redirect> {
    let selection = selection(parameters, fields);
    let previewed = match selection.clone() {
        Ok(selection) => preview(app, queue, target, parameters, selection, None).await,
        Err(refusal) => Err(refusal),
    };
    let Err(refusal) = previewed else { return previewed };
    let ticked = parameters.snapshot.as_deref().zip(selection.as_ref().ok());
    Err(dead_letters::page(app, queue, &parameters.place(), ticked).await.refusing(refusal))
}

/// The ticked rows, or else what the filter matches.
fn selection(parameters: &Parameters, fields: &[u8]) -> Page<Selection> {
    if parameters.ticked != Some(true) {
        return Ok(parameters.selection()?);
    }
    let fields: Vec<(String, String)> = form(fields)?;
    let ticked =
        fields.iter().filter(|(name, _)| name == "position").map(|(_, position)| position.parse());
    match ticked.collect::<Result<Vec<i64>, _>>() {
        Ok(positions) if !positions.is_empty() => {
            Ok(Selection { positions: Some(positions), ..Selection::default() })
        }
        _ => Err(Failure::usage("no message is selected").help("tick some rows").into()),
    }
}

/// Previews replaying or discarding the selected messages of the snapshot in `parameters`.
pub(super) async fn preview(
    app: &App,
    queue: &str,
    target: Target,
    parameters: &Parameters,
    selection: Selection,
    edit: Option<Edit>,
) -> Page<Redirect> {
    let snapshot = parameters.snapshot.as_ref().and_then(|id| app.snapshot(queue, id));
    let snapshot =
        snapshot.ok_or_else(|| conflict("the queue was read again since this page loaded"))?;
    let count = snapshot.count(&selection).await?;
    if count == 0 {
        return Err(conflict("these messages were already replayed or discarded"));
    }
    let mut details = vec![("queue", queue.to_owned())];
    details.push(match &target {
        Target::File(path) => ("saved in", path.display().to_string()),
        Target::Origin(_) => ("target", targets(app, &snapshot.targets(&selection).await?)?),
    });
    let ordered = match &target {
        Target::File(_) => Vec::new(),
        Target::Origin(_) => ordered(app, snapshot.keyed_targets(&selection).await?).await,
    };
    let reorders = !ordered.is_empty();
    details.extend(reorders.then(|| ("ordered", ordered.join(", "))));
    let reasons = snapshot.reasons(&selection).await?;
    if count == 1 {
        details.extend(reasons.iter().filter_map(|row| Some(("message", row.sample.clone()?))));
    }
    let summary = snapshot.summary();
    let mut warnings = Vec::from_iter(summary.shortfall(&selection, summary.known_depth()));
    if selection.search.is_some() {
        warnings.extend(dead_letters::search_notes(&summary));
    }
    if matches!(target, Target::Origin(_)) {
        warnings.extend(retention::warning(snapshot.forgotten(&selection).await?));
        warnings.extend(unanswered::warning(snapshot.unanswered(&selection).await?));
    }
    let filter = parameters.filter();
    details.extend(selection.reason.clone().map(|reason| ("reason", reason)));
    details.extend(
        filter.search.clone().filter(|_| selection.search.is_some()).map(|term| ("search", term)),
    );
    details.extend(selection.period.since.map(|at| ("failed since", timestamp_in_seconds(at))));
    details.extend(selection.period.before.map(|at| ("failed before", timestamp_in_seconds(at))));
    details.push(("snapshot taken", timestamp_in_seconds(snapshot.taken_at)));
    let title = match (&target, &edit) {
        (Target::File(_), _) => format!("Discard {}", amount(count, "message")),
        (_, None) => format!("Replay {}", amount(count, "message")),
        _ => "Replay 1 edited message".to_owned(),
    };
    let list = queue_path("dead-letters", queue);
    let back = link(&list, &parameters.place());
    let (body, form, draft_key) = match (edit, parameters.position) {
        (Some(Edit { body, editor, draft_key }), _) => (Some(body), Some(editor), Some(draft_key)),
        (None, Some(position)) => {
            let fingerprint = snapshot.fingerprints(&selection).await?.concat();
            (None, Some(parameters.message_href(&list, &fingerprint, position)), None)
        }
        (None, None) => (None, parameters.ticked.map(|_| link(&list, parameters)), None),
    };
    let queue = queue.to_owned();
    let snapshot = snapshot.id.clone();
    let task = Task::Move(Move { queue, target, snapshot, selection, body, reorders });
    propose(app, task, Preview { title, details, count, reasons, warnings, back, form, draft_key })
}

/// Names the queues to which messages would be replayed, or refuses one that is not watched.
fn targets(app: &App, counts: &[(String, u64)]) -> Page<String> {
    if let Some((queue, count)) = counts.iter().find(|(queue, _)| !app.may_replay_to(queue)) {
        let text = format!(
            "cannot replay {} to \"{queue}\", which the console does not watch",
            amount(*count, "message")
        );
        let help = format!("select only the others, or restart it with {queue} among its queues");
        return Err(Failure::usage(text).help(help).into());
    }
    if let [(queue, _)] = counts {
        return Ok(queue.clone());
    }
    let each = counts.iter().map(|(queue, count)| format!("{queue} ({count})"));
    Ok(Vec::from_iter(each).join(", "))
}

/// The targets that the replay would refuse: ordered ones, and those with unknown arguments that get a
/// message with an ordering key. If one cannot be checked now, the replay checks it again.
async fn ordered(app: &App, targets: Vec<(String, bool)>) -> Vec<String> {
    let management = app.management.lock().clone();
    let mut ordered = Vec::new();
    for (queue, has_key) in targets {
        let peek = match &management {
            Ok(management) => app.mq.peek(&*queue).with_management(management),
            Err(_) => app.mq.peek(&*queue),
        };
        if peek.facts().await.is_ok_and(|facts| facts.is_single_active().unwrap_or(has_key)) {
            ordered.push(queue);
        }
    }
    ordered
}
