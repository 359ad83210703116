//! The business logic. Each function's writes and messages commit in one transaction.

use std::time::Duration;

use acemq::{Client, HandlerError, Message, pipeline::Pipeline};
use acemq_sql::{SqliteOutbox, SqliteTx};
use anyhow::Result;
use sqlx::SqlitePool;

use crate::messages::{ApprovalOverdue, Extract, Indexed, Upload};

/// Only `uploads` has a unique key, so a repeated effect would show.
pub(crate) const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS uploads (name TEXT PRIMARY KEY);
    CREATE TABLE IF NOT EXISTS decisions (name TEXT NOT NULL, is_approved BOOLEAN NOT NULL);
    CREATE TABLE IF NOT EXISTS search_index (name TEXT NOT NULL, words BIGINT NOT NULL);
    CREATE TABLE IF NOT EXISTS notices (name TEXT NOT NULL, notice TEXT NOT NULL)";

const WORDS_OF: &str = "SELECT words FROM search_index WHERE name = $1";

/// The state that commands and handlers share.
#[derive(Clone)]
pub(crate) struct Documents {
    pub(crate) mq: Client,
    pub(crate) pool: SqlitePool,
    pub(crate) outbox: SqliteOutbox,
    pub(crate) remind_after: Duration,
}

impl Documents {
    /// Saves an upload and starts its run. Neither happens without the other.
    pub(crate) async fn accept(
        &self,
        pipeline: &Pipeline<Upload>,
        upload: &Upload,
        needs_approval: bool,
    ) -> Result<()> {
        let run = match needs_approval {
            true => pipeline.record(upload).await?,
            false => pipeline.record(upload).through(["scan", "extract", "index"]).await?,
        };
        let name = &upload.name;
        let mut tx = self.pool.begin().await?;
        sqlx::query("INSERT INTO uploads VALUES ($1)").bind(name).execute(&mut *tx).await?;
        self.outbox.add(&mut tx, &run).await?;
        if needs_approval {
            let overdue = ApprovalOverdue { name: name.clone() };
            let reminder = self.mq.record(&overdue).after(self.remind_after).await?;
            self.outbox.set_timer(&mut tx, &reminder_of(name), &reminder).await?;
        }
        Ok(tx.commit().await?)
    }

    /// Answers a lookup with the number of words, if the document is indexed.
    pub(crate) async fn look_up(self, name: Message<String>) -> Result<Option<i64>, HandlerError> {
        Ok(sqlx::query_scalar(WORDS_OF).bind(name.payload()).fetch_optional(&self.pool).await?)
    }
}

fn reminder_of(name: &str) -> String {
    format!("approval of {name}")
}

/// `false` ends the run without an error.
pub(crate) async fn scan(upload: Message<Upload>) -> Result<bool> {
    Ok(!upload.payload().text.contains("EICAR"))
}

/// The result is the next step's input.
pub(crate) async fn extract(upload: Message<Upload>) -> Result<Option<Extract>> {
    let Upload { name, text } = upload.into_payload();
    let words = text.split_whitespace().count().try_into()?;
    Ok(Some(Extract { name, words, is_draft: text.starts_with("DRAFT") }))
}

/// The decision commits together with the message for the next step.
pub(crate) async fn approve(extract: Message<Extract>, tx: &mut SqliteTx) -> Result<bool> {
    let Extract { name, is_draft, .. } = extract.payload();
    let insert = sqlx::query("INSERT INTO decisions VALUES ($1, $2)");
    insert.bind(name).bind(!is_draft).execute(&mut **tx).await?;
    Ok(!is_draft)
}

/// Takes the transaction, so it takes effect once however often its message is delivered.
pub(crate) async fn index(
    documents: Documents,
    extract: Message<Extract>,
    tx: &mut SqliteTx,
) -> Result<()> {
    let Extract { name, words, .. } = extract.payload();
    let insert = sqlx::query("INSERT INTO search_index VALUES ($1, $2)");
    insert.bind(name).bind(words).execute(&mut **tx).await?;
    let indexed = Indexed { name: name.clone(), words: *words };
    let indexed = documents.mq.record(&indexed).caused_by(extract.envelope()).await?;
    documents.outbox.add(tx, &indexed).await?;
    documents.outbox.cancel_timer(tx, &reminder_of(name)).await?;
    Ok(())
}

pub(crate) async fn announce(indexed: Message<Indexed>, tx: &mut SqliteTx) -> Result<()> {
    notify(tx, &indexed.payload().name, "indexed").await
}

pub(crate) async fn remind(overdue: Message<ApprovalOverdue>, tx: &mut SqliteTx) -> Result<()> {
    let name = &overdue.payload().name;
    // A timer that was already on its way fires although it was cancelled.
    match sqlx::query(WORDS_OF).bind(name).fetch_optional(&mut **tx).await? {
        Some(_) => Ok(()),
        None => notify(tx, name, "not approved yet").await,
    }
}

async fn notify(tx: &mut SqliteTx, name: &str, notice: &str) -> Result<()> {
    let insert = sqlx::query("INSERT INTO notices VALUES ($1, $2)");
    insert.bind(name).bind(notice).execute(&mut **tx).await?;
    eprintln!("notice: {name} is {notice}");
    Ok(())
}
