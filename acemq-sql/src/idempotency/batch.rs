//! Claiming several keys in one statement.
//!
//! A batch inserts the absent keys and looks up which others are confirmed. It leaves the rest to
//! the single claim, which waits for them or takes them over.

use std::{collections::HashSet, time::Duration};

use acemq::{
    Claim, Lease, Result,
    consume::{BatchClaim, BatchTransactionalStore, KeyClaim},
};

use super::{CONFIRMED, SqlIdempotency, check_key};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    failure::failed,
    statement::{Planned, Statement},
    time::micros,
    transaction::{
        Guarded, HandlerTransaction, TransactionHold,
        dialect::{BatchClaimSql, NewRows, TransactionDialect},
    },
};

/// How long a key in another consumer's transaction may delay the other leases of a batch.
const LEASE_LOCK_WAIT: Duration = Duration::from_secs(1);

impl<DB: SqlDatabase> SqlIdempotency<DB> {
    pub(super) async fn claim_leases(&self, keys: &[&str]) -> Result<Vec<Option<Claim>>> {
        keys.iter().copied().try_for_each(check_key)?;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (mut session, sql) = self.table.prepared("claim keys").await?;
        let (token, span) = (self.name.token(), micros(self.effective_lease()));
        let rows = NewRows { keys: sorted(keys), state: "CLAIMED", token: &token, span };
        let inserted = session.fetch(self.insert(&sql.claim_batch, rows, LEASE_LOCK_WAIT)).await;
        let context = || self.table.context(&format!("claim {} keys", keys.len()));
        let mut found = Found::inserted::<DB>(&inserted.map_err(failed(context))?);
        // An error would abandon the new leases. The single claim of the other keys reports it.
        if let Some(lookup) = found.lookup(&sql.claim_batch, keys)
            && let Ok(rows) = session.fetch(lookup).await
        {
            found.confirmed = keys_of::<DB>(&rows);
        }
        let claims = keys.iter().map(|key| match found.take(key) {
            KeyClaim::Owned => Some(Claim::Owned(Lease::new(*key, token.as_str()))),
            KeyClaim::AlreadyConfirmed => Some(Claim::AlreadyConfirmed),
            _ => None,
        });
        Ok(claims.collect())
    }

    /// Begins a transaction and confirms the absent keys in it.
    async fn claim_batch_in(
        &self,
        connection: &mut Guarded<DB>,
        sql: &BatchClaimSql,
        keys: &[&str],
        wait: Duration,
    ) -> sqlx::Result<Vec<KeyClaim>> {
        connection.begin().await?;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (token, span) = (self.name.token(), micros(self.retention));
        let rows = NewRows { keys: sorted(keys), state: CONFIRMED, token: &token, span };
        let inserted = DialectOf::<DB>::fetch(connection, self.insert(sql, rows, wait)).await?;
        let mut found = Found::inserted::<DB>(&inserted);
        if let Some(lookup) = found.lookup(sql, keys) {
            found.confirmed = keys_of::<DB>(&DialectOf::<DB>::fetch(connection, lookup).await?);
        }
        Ok(keys.iter().map(|key| found.take(key)).collect())
    }

    fn insert(&self, sql: &BatchClaimSql, rows: NewRows<'_>, wait: Duration) -> Statement {
        self.table.plan(DialectOf::<DB>::claim_rows(sql, rows, wait), Planned::Inlined)
    }
}

impl<DB: SqlDatabase> BatchTransactionalStore for SqlIdempotency<DB> {
    async fn begin_batch(
        &self,
        keys: &[&str],
        wait: Duration,
    ) -> Result<BatchClaim<HandlerTransaction<DB>, TransactionHold<DB>>> {
        keys.iter().copied().try_for_each(check_key)?;
        let context = || self.table.context(&format!("claim {} keys in a transaction", keys.len()));
        let write_permit = self.write_lock.acquire().await;
        let connection = Guarded::for_handler(self.table.pool(), self.handler_timeout).await;
        let mut connection = connection.map_err(failed(context))?;
        let sql = self.table.sql(&mut connection).await?;
        match self.claim_batch_in(&mut connection, &sql.in_transaction.batch, keys, wait).await {
            Ok(keys) => {
                let (transaction, hold) = HandlerTransaction::new(connection, write_permit);
                Ok(BatchClaim { transaction, hold, keys })
            }
            Err(error) => {
                connection.recover_from(&error).await;
                Err(failed(context)(error))
            }
        }
    }
}

struct Found {
    owned: HashSet<String>,
    confirmed: HashSet<String>,
}

impl Found {
    fn inserted<DB: SqlDatabase>(rows: &[DB::Row]) -> Self {
        Self { owned: keys_of::<DB>(rows), confirmed: HashSet::new() }
    }

    /// The query for the keys that were not inserted, if any.
    fn lookup(&self, sql: &BatchClaimSql, keys: &[&str]) -> Option<Statement> {
        let others = keys.iter().filter(|key| !self.owned.contains(**key));
        let others: Vec<String> = others.map(|key| (*key).to_owned()).collect();
        (!others.is_empty()).then(|| Statement::new(&sql.confirmed).inlined().list(others))
    }

    /// A repeated key is owned only once.
    fn take(&mut self, key: &str) -> KeyClaim {
        if self.owned.remove(key) {
            KeyClaim::Owned
        } else if self.confirmed.contains(key) {
            KeyClaim::AlreadyConfirmed
        } else {
            KeyClaim::Undecided
        }
    }
}

/// Overlapping batches lock their keys in the same order, so they cannot deadlock.
fn sorted(keys: &[&str]) -> Vec<String> {
    let mut keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
    keys.sort_unstable();
    keys
}

fn keys_of<DB: SqlDatabase>(rows: &[DB::Row]) -> HashSet<String> {
    rows.iter().filter_map(|row| DialectOf::<DB>::text(row, 0)).collect()
}
