//! Sends one chunk to the API, within the limit that all replicas share.

use std::time::Duration;

use acemq::Message;
use anyhow::{Context as _, Result, bail};

use crate::{
    App,
    api::{self, Answer},
    imports,
    window::{self, ChunkDue},
};

/// A handler that would wait longer for the limit snoozes instead.
const MAX_WAIT: Duration = Duration::from_secs(5);

const FIND: &str = "
    SELECT text, failures FROM chunks WHERE id = $1 AND ticket = $2 AND status IN ('waiting', 'sent')";

/// Changes nothing if the chunk has ended, so a repeated call stores it once.
const RECORD: &str = "
    UPDATE chunks SET status = $2, embedding = $3, error = $4,
        failures = failures + ($4 IS NOT NULL)::int, due_at = now() + $5
    WHERE id = $1 AND status IN ('waiting', 'sent')";

enum Outcome<'a> {
    Stored(&'a str),
    /// It waits for this long in its table, and not in the window.
    Retry(&'a str, Duration),
    Failed(&'a str),
}

pub(crate) async fn embed(app: App, message: Message<ChunkDue>) -> Result<()> {
    let chunk = message.payload();
    // A chunk that was cancelled, has ended or has been sent again uses none of the rate.
    let find = sqlx::query_as(FIND).bind(chunk.id).bind(chunk.ticket);
    let found: Option<(String, i32)> = find.fetch_optional(&app.pool).await?;
    let Some((text, failures)) = found else { return Ok(()) };

    app.api_limit.acquire_within(MAX_WAIT).await?;
    match api::embed(app.settings.api.as_deref(), &text).await {
        Answer::Embedding(embedding) => record(&app, chunk, Outcome::Stored(&embedding)).await,
        Answer::Throttled(pause) => {
            app.api_limit.pause(pause).await?;
            Err(acemq::snooze(pause)).context("the API is throttling")
        }
        Answer::Refused(reason) => bail!(acemq::fatal(reason)),
        Answer::Unavailable(error) => match app.settings.delays.get(usize::try_from(failures)?) {
            Some(delay) => record(&app, chunk, Outcome::Retry(&error, *delay)).await,
            None => bail!(acemq::fatal(error)),
        },
    }
}

/// Fails a chunk whose message was dead-lettered: after a fatal error, or because it crashes its replica.
pub(crate) async fn give_up(app: App, message: Message<ChunkDue>) -> Result<()> {
    let reason = message.envelope().error().unwrap_or("unknown");
    record(&app, message.payload(), Outcome::Failed(reason)).await
}

/// Saves an outcome, and gives the chunk's place to the next one.
async fn record(app: &App, chunk: &ChunkDue, outcome: Outcome<'_>) -> Result<()> {
    let (status, embedding, error, delay) = match outcome {
        Outcome::Stored(embedding) => ("stored", Some(embedding), None, Duration::ZERO),
        Outcome::Retry(error, delay) => ("waiting", None, Some(error), delay),
        Outcome::Failed(error) => ("failed", None, Some(error), Duration::ZERO),
    };
    let mut tx = window::lock(app, &chunk.tenant).await?;
    let update = sqlx::query(RECORD).bind(chunk.id);
    update.bind(status).bind(embedding).bind(error).bind(delay).execute(&mut *tx).await?;
    imports::finish_if_done(app, &mut tx, chunk.import).await?;
    window::commit(app, tx, &chunk.tenant).await
}
