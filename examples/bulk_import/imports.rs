//! The life of an import: upload, split, end and report.

use acemq::{Event, Message};
use acemq_sql::PostgresTx;
use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::{
    App,
    window::{self, Tx},
};

#[derive(Serialize, Deserialize)]
pub(crate) struct Uploaded {
    tenant: String,
    import: i64,
}

impl Event for Uploaded {
    const EXCHANGE: &str = "imports";
    const TYPE: &str = "import.uploaded";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SweepDue {}

impl Event for SweepDue {
    const EXCHANGE: &str = "imports";
    const TYPE: &str = "sweep.due";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Ended {
    import: i64,
    status: String,
    /// The numbers of the chunks that have failed.
    failed: Vec<i32>,
}

impl Event for Ended {
    const EXCHANGE: &str = "imports";
    const TYPE: &str = "import.ended";
}

#[derive(Serialize)]
pub(crate) struct Progress {
    status: String,
    /// `None` until the upload is split.
    chunks: Option<i32>,
    stored: i64,
    failed: Vec<i32>,
}

/// Changes nothing if the upload has been split already. Each line that is not blank is a chunk, which
/// has that line's number.
const SPLIT: &str = r"
    WITH added AS (
        INSERT INTO chunks (import, number, tenant, text)
        SELECT id, number, tenant, text
        FROM imports, unnest(string_to_array(upload, E'\n')) WITH ORDINALITY AS lines (text, number)
        WHERE id = $1 AND text ~ '\S'
        RETURNING 1)
    UPDATE imports SET upload = NULL, chunks = (SELECT count(*) FROM added)
    WHERE id = $1 AND upload IS NOT NULL";

const FIRST_OPEN_CHUNK: &str = "
    SELECT FROM chunks WHERE import = $1 AND status IN ('waiting', 'sent') ORDER BY number LIMIT 1";

/// Returns the failed chunks, unless the import has ended before.
const END: &str = "
    WITH dropped AS (DELETE FROM chunks WHERE import = $1 AND status IN ('waiting', 'sent'))
    UPDATE imports SET status = $2, upload = NULL WHERE id = $1 AND status = 'running'
    RETURNING array(SELECT number FROM chunks WHERE import = $1 AND status = 'failed' ORDER BY 1)";

const PROGRESS: &str = "
    SELECT i.status, i.chunks,
        count(*) FILTER (WHERE c.status = 'stored'),
        coalesce(array_agg(number ORDER BY number) FILTER (WHERE c.status = 'failed'), '{}')
    FROM imports i LEFT JOIN chunks c ON c.import = i.id WHERE i.id = $1 GROUP BY i.id";

/// Saves a document with its event, and returns the import's id. It supersedes a version that is still
/// being imported.
pub(crate) async fn upload(app: &App, tenant: &str, document: &str, text: &str) -> Result<i64> {
    let mut tx = window::lock(app, tenant).await?;
    let older = "SELECT id FROM imports WHERE tenant = $1 AND document = $2 AND status = 'running'";
    let older = sqlx::query_scalar(older).bind(tenant).bind(document);
    if let Some(older) = older.fetch_optional(&mut *tx).await? {
        end(app, &mut tx, older, "superseded").await?;
    }
    let insert = "INSERT INTO imports (tenant, document, upload) VALUES ($1, $2, $3) RETURNING id";
    let insert = sqlx::query_scalar(insert).bind(tenant).bind(document).bind(text);
    let import = insert.fetch_one(&mut *tx).await?;
    let uploaded = Uploaded { tenant: tenant.to_owned(), import };
    app.outbox.add(&mut tx, &app.mq.record(&uploaded).await?).await?;
    window::commit(app, tx, tenant).await?;
    Ok(import)
}

/// Does nothing if the import has ended. Fails with `RowNotFound` if there is none.
pub(crate) async fn cancel(app: &App, import: i64) -> Result<()> {
    let tenant = sqlx::query_scalar("SELECT tenant FROM imports WHERE id = $1").bind(import);
    let tenant: String = tenant.fetch_one(&app.pool).await?;
    let mut tx = window::lock(app, &tenant).await?;
    end(app, &mut tx, import, "cancelled").await?;
    window::commit(app, tx, &tenant).await
}

pub(crate) async fn progress(app: &App, import: i64) -> Result<Progress> {
    let (status, chunks, stored, failed) =
        sqlx::query_as(PROGRESS).bind(import).fetch_one(&app.pool).await?;
    Ok(Progress { status, chunks, stored, failed })
}

pub(crate) async fn split(app: App, uploaded: Message<Uploaded>) -> Result<()> {
    let Uploaded { tenant, import } = uploaded.payload();
    advance(&app, tenant, *import).await
}

/// Advances every running import, so that none depends on a message that may have been lost or parked.
pub(crate) async fn sweep(app: App, _: Message<SweepDue>) -> Result<()> {
    let running = "SELECT tenant, id FROM imports WHERE status = 'running'";
    for (tenant, import) in sqlx::query_as::<_, (String, i64)>(running).fetch_all(&app.pool).await?
    {
        advance(&app, &tenant, import).await?;
    }
    Ok(())
}

/// Does whatever is due for an import, so it is safe to repeat.
async fn advance(app: &App, tenant: &str, import: i64) -> Result<()> {
    let mut tx = window::lock(app, tenant).await?;
    sqlx::query(SPLIT).bind(import).execute(&mut *tx).await?;
    finish_if_done(app, &mut tx, import).await?;
    window::expire(&mut tx, tenant).await?;
    window::commit(app, tx, tenant).await
}

/// Finishes an import that has been split, once each of its chunks is stored or has failed.
pub(crate) async fn finish_if_done(app: &App, tx: &mut Tx, import: i64) -> Result<()> {
    match sqlx::query(FIRST_OPEN_CHUNK).bind(import).fetch_optional(&mut **tx).await? {
        Some(_) => Ok(()),
        None => end(app, tx, import, "finished").await,
    }
}

/// Drops the chunks that are left, and announces the end. Only an import's first end counts.
async fn end(app: &App, tx: &mut Tx, import: i64, status: &str) -> Result<()> {
    let end = sqlx::query_scalar(END).bind(import).bind(status);
    if let Some(failed) = end.fetch_optional(&mut **tx).await? {
        let ended = Ended { import, status: status.to_owned(), failed };
        app.outbox.add(tx, &app.mq.record(&ended).await?).await?;
    }
    Ok(())
}

/// The final step, which the inbox runs once. The row stands for switching a search index, or for a mail.
pub(crate) async fn report(ended: Message<Ended>, tx: &mut PostgresTx) -> Result<()> {
    let Ended { import, status, failed } = ended.payload();
    let insert = sqlx::query("INSERT INTO reports VALUES ($1, $2, $3)");
    insert.bind(import).bind(status).bind(failed).execute(&mut **tx).await?;
    Ok(())
}
