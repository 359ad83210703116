//! The statements of the idempotency store.

pub(crate) mod rate_limit;
pub(crate) mod tags;
pub(crate) mod variant;

use std::sync::Arc;

use self::{
    rate_limit::{IS_KEY, RateLimitSql},
    tags::{TAG, Tags},
};
use super::{
    columns::columns,
    layout::Layout,
    shape::{Access, Shape, text, time},
    statement::{Batch, PartialSql},
    syntax::Syntax,
};

/// Shared with AceMQ for Java and Ruby.
pub(crate) static SHAPE: Shape = Shape {
    role: "idempotency",
    columns: &[
        text("message_id", 255),
        text("state", 9),
        text("claimed_by", 64),
        time("recorded_at"),
        time("expires_at"),
    ],
    access: Access::Store { key: 1 },
};

columns!(KeyColumns { state, is_expired, tag });
columns!(ConfirmedColumns { key, tag });

/// The idempotency statements that have a different structure on each database.
pub trait IdempotencySyntax: Syntax {
    fn idempotency_ddl(&self) -> Vec<String>;

    /// Appended to the insert of a claim, so that it returns a row only if the key was new.
    fn returning_if_claimed(&self) -> String {
        " RETURNING 1".to_owned()
    }

    /// The table of [`IdempotencySql::set_tags`].
    fn table_after_handler(&self) -> String {
        self.table_by_primary_key()
    }

    /// The upsert clause that confirms an existing row.
    fn or_confirm(&self) -> &'static str {
        "ON CONFLICT (message_id) DO UPDATE SET state = EXCLUDED.state, \
         claimed_by = EXCLUDED.claimed_by, \
         recorded_at = EXCLUDED.recorded_at, expires_at = EXCLUDED.expires_at"
    }

    /// See [`IdempotencySql::claim_batch`].
    fn claim_batch(&self) -> BatchClaimSql;

    /// See [`IdempotencySql::in_transaction`].
    fn claim_in_transaction(&self) -> ClaimSql;

    /// The earliest next start of a rate limit's row.
    fn next_start(&self) -> String {
        "expires_at".to_owned()
    }

    fn rate_limit(&self) -> RateLimitSql;
}

/// Durations are in microseconds.
#[derive(Debug)]
pub(crate) struct IdempotencySql {
    /// `$1` key, `$2` token, `$3` lease. Keeps an existing row. Returns a row if the key was new.
    pub(crate) insert: Arc<str>,
    /// `$1` key. Returns the [`KeyColumns`].
    pub(crate) select: Arc<str>,
    /// `$1` key, `$2` token, `$3` lease. Updates only an expired row.
    pub(crate) take_over: Arc<str>,
    /// `$1` key, `$2` retention, `$3` tag or empty. Inserts the row if it is missing.
    pub(crate) confirm: Arc<str>,
    /// `$1` keys, `$2` retention. Takes the tag. Skips keys that have no row.
    pub(crate) confirm_batch: PartialSql,
    /// `$1` keys, on MySQL `$2` the database of their claim. Takes the tag. Changes only confirmations.
    pub(crate) set_tags: PartialSql,
    /// `$1` key, `$2` token.
    pub(crate) release: Arc<str>,
    /// `$1` key, `$2` token, `$3` lease.
    pub(crate) renew: Arc<str>,
    pub(crate) purge: Batch,
    /// Whether `message_id` is in a list. Takes the list's parameter.
    pub(crate) is_listed: PartialSql,
    pub(crate) size: Arc<str>,
    /// Leases several keys, outside a transaction.
    pub(crate) claim_batch: BatchClaimSql,
    /// Claims keys in a handler's transaction.
    pub(crate) in_transaction: ClaimSql,
    pub(crate) rate_limit: RateLimitSql,
    /// `$1` key. Returns the time until a rate limit's next start.
    pub(crate) until_next_start: Arc<str>,
    /// Whether the table can hold rate limits.
    pub(crate) is_precise: bool,
}

impl IdempotencySql {
    pub(crate) fn build<S: IdempotencySyntax>(syntax: &S, layout: &Layout) -> Self {
        let t = syntax.table();
        let now = syntax.written();
        let isolation = S::ISOLATION;
        let retention = syntax.after("$2");
        let lease = syntax.after("$3");
        let insert = format!(
            "{isolation}INSERT INTO {t} (message_id, state, claimed_by, recorded_at, expires_at)"
        );
        let expired = syntax.is_until("expires_at", syntax.now());
        let fenced = "message_id = $1 AND claimed_by = $2 AND state = 'CLAIMED'";
        let is_in: fn(&str, &str) -> String = S::is_in;
        let is_listed = PartialSql::new("$1", move |list| is_in("message_id", list));
        let key = KeyColumns {
            state: &syntax.text("state"),
            is_expired: &syntax.flag(&expired),
            tag: &syntax.text("claimed_by"),
        };
        Self {
            insert: format!(
                "{insert} VALUES ($1, 'CLAIMED', $2, {now}, {lease}) {}{}",
                syntax.or_ignore("message_id", "message_id"),
                syntax.returning_if_claimed()
            )
            .into(),
            select: format!("SELECT {key} FROM {t} WHERE message_id = $1").into(),
            take_over: format!(
                "{isolation}UPDATE {t} SET state = 'CLAIMED', claimed_by = $2, \
                 recorded_at = {now}, expires_at = {lease} WHERE message_id = $1 AND {expired}"
            )
            .into(),
            confirm: format!(
                "{insert} VALUES ($1, 'CONFIRMED', NULLIF($3, ''), {now}, {retention}) {}",
                syntax.or_confirm()
            )
            .into(),
            confirm_batch: PartialSql::new(TAG, {
                let (t, now, listed) =
                    (syntax.table_by_primary_key(), now.to_owned(), is_listed.with("$1"));
                move |tag| {
                    format!(
                        "{isolation}UPDATE {t} SET state = 'CONFIRMED', claimed_by = {tag}, \
                         recorded_at = {now}, expires_at = {retention} WHERE {listed}"
                    )
                }
            }),
            set_tags: PartialSql::new(TAG, {
                let (t, listed) = (syntax.table_after_handler(), is_listed.with("$1"));
                move |tag| {
                    format!(
                        "UPDATE {t} SET claimed_by = {tag} WHERE state = 'CONFIRMED' AND {listed}"
                    )
                }
            }),
            release: format!("{isolation}DELETE FROM {t} WHERE {fenced}").into(),
            renew: format!("{isolation}UPDATE {t} SET expires_at = {lease} WHERE {fenced}").into(),
            purge: syntax.delete_batch("message_id", &expired, " ORDER BY expires_at"),
            is_listed,
            size: format!("SELECT count(*) FROM {t} WHERE {IS_KEY}").into(),
            claim_batch: syntax.claim_batch(),
            in_transaction: syntax.claim_in_transaction(),
            rate_limit: syntax.rate_limit(),
            until_next_start: format!(
                "SELECT -{} FROM {t} WHERE message_id = $1",
                syntax.age(&syntax.next_start())
            )
            .into(),
            is_precise: rate_limit::is_precise(layout),
        }
    }
}

/// The statements of a claim in a transaction.
#[derive(Debug)]
pub struct ClaimSql {
    /// Bound by `TransactionDialect::claim_row`. Returns 1 if the key was new, and on MySQL the database.
    pub(crate) insert: Arc<str>,
    /// Bound by `TransactionDialect::lock_row`.
    pub(crate) select: Arc<str>,
    /// `$1` key, `$2` retention in microseconds, `$3` tag or empty. Confirms a row that is already locked.
    pub(crate) confirm: Arc<str>,
    pub(crate) batch: BatchClaimSql,
}

/// The statements that claim several keys.
#[derive(Debug)]
pub struct BatchClaimSql {
    /// Completed by `TransactionDialect::claim_rows`. Returns the new keys, and on MySQL the database.
    pub(crate) insert: PartialSql,
    /// `$1` keys. Returns the [`ConfirmedColumns`] of those that are confirmed and have not expired.
    pub(crate) confirmed: Arc<str>,
}

/// The rows of a batch's claim.
#[derive(Debug)]
pub struct NewRows<'a> {
    pub(crate) keys: Vec<String>,
    pub(crate) state: &'a str,
    pub(crate) token: &'a str,
    /// How long until they expire, in microseconds.
    pub(crate) span: i64,
    #[cfg_attr(
        not(any(feature = "_postgres", feature = "sqlite")),
        expect(dead_code, reason = "MySQL writes the tags with the commit")
    )]
    pub(crate) tags: Tags<'a>,
}
