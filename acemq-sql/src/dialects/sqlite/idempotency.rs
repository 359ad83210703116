//! Idempotency SQL for SQLite.

use super::syntax::{NOW, SqliteSyntax, later, later_than};
use crate::sql::{
    idempotency::{
        BatchClaimSql, ClaimSql, ConfirmedColumns, IdempotencySyntax, KeyColumns,
        rate_limit::{self, RateLimitSql},
        tags::TAG,
    },
    statement::PartialSql,
    syntax::Syntax,
};

impl IdempotencySyntax for SqliteSyntax<'_> {
    fn idempotency_ddl(&self) -> Vec<String> {
        let t = self.table();
        let schema = self.table.prefix('"');
        let name = self.table.name();
        vec![
            format!(
                "CREATE TABLE IF NOT EXISTS {t} (\
                 message_id VARCHAR(255) NOT NULL PRIMARY KEY, \
                 state VARCHAR(16) NOT NULL, \
                 claimed_by VARCHAR(64), \
                 recorded_at TIMESTAMP NOT NULL, \
                 expires_at TIMESTAMP NOT NULL)"
            ),
            format!(
                "CREATE INDEX IF NOT EXISTS {schema}\"{name}_expiry\" ON \"{name}\" (expires_at)"
            ),
        ]
    }

    fn claim_batch(&self) -> BatchClaimSql {
        let t = self.table();
        let expiry = later("$2");
        let into =
            format!("INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at)");
        BatchClaimSql {
            // Without a `WHERE`, SQLite would parse `ON CONFLICT` as the start of a join condition.
            insert: PartialSql::new(TAG, move |tag| {
                format!(
                    "{into} SELECT message_id, $4, CASE WHEN $4 = 'CLAIMED' THEN $3 ELSE {tag} END, \
                     {NOW}, {expiry} FROM (SELECT value AS message_id FROM json_each($1)) WHERE true \
                     ON CONFLICT (message_id) DO NOTHING RETURNING message_id"
                )
            }),
            confirmed: format!(
                "SELECT {} FROM {t} WHERE message_id IN (SELECT value FROM json_each($1)) \
                 AND CAST(state AS TEXT) = 'CONFIRMED' AND expires_at > {NOW}",
                ConfirmedColumns { key: "message_id", tag: "CAST(claimed_by AS TEXT)" }
            )
            .into(),
        }
    }

    fn claim_in_transaction(&self) -> ClaimSql {
        let t = self.table();
        let expiry = later("$2");
        let key = KeyColumns {
            state: "CAST(state AS TEXT)",
            is_expired: &self.is_until("expires_at", NOW),
            tag: "CAST(claimed_by AS TEXT)",
        };
        ClaimSql {
            insert: format!(
                "INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at) \
                 VALUES ($1, 'CONFIRMED', NULLIF($3, ''), {NOW}, {expiry}) \
                 ON CONFLICT (message_id) DO NOTHING RETURNING 1"
            )
            .into(),
            select: format!("SELECT {key} FROM {t} WHERE message_id = $1").into(),
            confirm: format!(
                "UPDATE {t} SET state = 'CONFIRMED', claimed_by = NULLIF($3, ''), recorded_at = {NOW}, \
                 expires_at = {expiry} WHERE message_id = $1"
            )
            .into(),
            batch: self.claim_batch(),
        }
    }

    fn rate_limit(&self) -> RateLimitSql {
        let insert = rate_limit::insert(&self.table(), NOW, &later("$2"));
        let upsert = format!("{insert} ON CONFLICT (message_id) DO UPDATE");
        let start = format!("max(expires_at, {NOW})");
        RateLimitSql {
            reserve: format!(
                "{upsert} SET recorded_at = {start}, expires_at = {} WHERE expires_at <= {} \
                 RETURNING -{}",
                later_than(&start, "$2"),
                later("$3"),
                self.age("recorded_at")
            )
            .into(),
            delay: format!("{upsert} SET expires_at = max(expires_at, excluded.expires_at)").into(),
        }
    }
}
