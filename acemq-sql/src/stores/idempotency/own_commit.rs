//! A handler's own commit also commits its keys, so its retry would be skipped as a duplicate. Such
//! keys get the tag [`UNFINISHED`], for which the next claim parks the message.
//!
//! On MySQL, where ordinary statements commit, a claim needs a token and a second write anyway. The
//! token is that tag, and our commit replaces it, which also covers a crash. Elsewhere a second write
//! would slow every message, so the keys are marked once their transaction is found to have ended.

use std::time::Duration;

use acemq::idempotency::TypedKey;
use tokio::time::timeout;
use uuid::Uuid;

use super::SqlIdempotency;
use crate::{
    connection::{rows::Rows, session::Session},
    database::{DialectOf, SqlDatabase, limits::TransactionLimits as _},
    sql::{
        idempotency::{IdempotencySql, tags::Tags},
        statement::{Statement, Value},
    },
    transaction::{owned::OwnedTransaction as _, source::TransactionSource},
};

/// The prefix that [`TypedKey::check`] looks for.
const UNFINISHED: &str = "unfinished:";
/// Below a consumer's limit for a commit, after which it would not dead-letter the message.
const MARK_TIMEOUT: Duration = Duration::from_secs(20);

/// The token of a claim in a transaction.
pub(super) fn token() -> String {
    format!("{UNFINISHED}{}", Uuid::new_v4().simple())
}

/// The tag that a claim writes.
pub(super) fn first_tag<DB: SqlDatabase>(key: &TypedKey) -> &str {
    if DialectOf::<DB>::COMMITS_IMPLICITLY { UNFINISHED } else { key.tag().unwrap_or_default() }
}

/// The database in which a claim has inserted, if our commit must write there again. Only the session
/// knows it, because a pool's hooks can select any.
pub(super) fn database_of<DB: SqlDatabase>(inserted: &Rows<DB>) -> Option<String> {
    inserted.first().filter(|_| DialectOf::<DB>::COMMITS_IMPLICITLY)?.text(1)
}

impl<DB: SqlDatabase, D: TransactionSource<DB>> SqlIdempotency<DB, D> {
    /// Follows the claim of `owned`. Returns the keys to mark if the handler ends the transaction.
    pub(super) fn watch(
        connection: &mut D::Owned,
        sql: &IdempotencySql,
        owned: &[&TypedKey],
        database: Option<String>,
    ) -> Vec<String> {
        let keys = Vec::from_iter(owned.iter().map(|key| key.key().to_owned()));
        if !DialectOf::<DB>::COMMITS_IMPLICITLY || keys.is_empty() {
            return keys;
        }
        let values = vec![Value::List(keys), Value::Text(database.unwrap_or_default())];
        let tags = Tags::new(&sql.is_listed, owned.iter().copied());
        connection.send_with_commit(tags.statement(&sql.set_tags, values));
        Vec::new()
    }

    /// Marks the keys of a failed handler, unless its transaction is still open. The check fails on a
    /// lost connection and in an aborted transaction, which the rollback that follows tells apart.
    pub(super) async fn mark_if_ended(&self, connection: &mut D::Owned, keys: &[String]) {
        let Some(mark) = self.mark(keys) else { return };
        let has_ended = matches!(connection.before_commit().await, Ok(false));
        if has_ended && connection.link().run(mark).await.is_err() {
            self.report(keys);
        }
    }

    /// Marks the keys after a refused commit, which has closed the handler's connection.
    pub(super) async fn mark_on_pool(&self, keys: &[String]) {
        let Some(mark) = self.mark(keys) else { return };
        // Boxed, so that the future of every commit does not carry room for it.
        let mark = Box::pin(async { Session::new(self.table.pool()).run(mark).await });
        if !matches!(timeout(MARK_TIMEOUT, mark).await, Ok(Ok(_))) {
            self.report(keys);
        }
    }

    /// After the handler's own rollback, this statement finds no row.
    fn mark(&self, keys: &[String]) -> Option<Statement> {
        let sql = self.table.cached_sql().filter(|_| !keys.is_empty())?;
        let mark = Statement::new(&sql.set_tags.with("$2").into()).inlined();
        Some(mark.list(keys.to_vec()).text(UNFINISHED))
    }

    fn report(&self, keys: &[String]) {
        tracing::error!(
            table = %self.table.table(), ?keys,
            "cannot mark the keys of a handler that has ended its transaction; if it has committed, \
             its messages are skipped as duplicates"
        );
    }
}
