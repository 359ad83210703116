//! The leader lock on PostgreSQL.
//!
//! It is a transaction-level advisory lock, so it also holds through a pooler in transaction mode
//! and leaves nothing in the pooler's sessions. The transaction is replaced at every heartbeat, so
//! it never grows old.

use std::{sync::Arc, time::Duration};

use acemq::{OutboxSignal, RelayLock};
use sqlx::{PgPool, Postgres};
use tokio::sync::Mutex;

use super::{PostgresDialect, notify, syntax::READ_COMMITTED, text::literal};
use crate::{
    database::Relaying,
    dialects::leader_lock::{LockColumns, LockSql, SESSION_TIMEOUT_SECS, acquire},
    sql::{statement::Statement, table::Table},
};

/// The namespace of acemq's advisory locks: `acem` in the upper 32 bits.
const RELAYS: i64 = 0x6163_656d << 32;

impl Relaying<Postgres> for PostgresDialect {
    async fn lead(
        pool: &PgPool,
        table: &Table,
        _: &Arc<Mutex<()>>,
        wait: Duration,
    ) -> sqlx::Result<Option<RelayLock>> {
        acquire::<Postgres>(pool, statements(table), wait).await
    }

    async fn check_listening(pool: &PgPool, table: &Table) -> acemq::Result<()> {
        notify::check(pool, table).await
    }

    async fn listen(pool: &PgPool, table: &Table, signal: &OutboxSignal) {
        notify::listen(pool, table, signal).await;
    }
}

fn statements(table: &Table) -> LockSql {
    let statement = |sql: String| Statement::new(&sql.into()).inlined();
    // The key is the table's OID, so it does not depend on the search path.
    let name = literal(&table.quoted('"'));
    let key = format!("{RELAYS} + COALESCE(to_regclass({name})::oid::bigint, hashtext({name}))");
    let timeout =
        format!("SET LOCAL idle_in_transaction_session_timeout = '{SESSION_TIMEOUT_SECS}s'");
    let columns = LockColumns {
        is_held: &format!("pg_try_advisory_xact_lock({key})::int::bigint"),
        is_read_only: "(pg_is_in_recovery() \
            OR current_setting('default_transaction_read_only') = 'on')::int::bigint",
    };
    let lock = format!("SELECT {columns}");
    LockSql {
        // At a higher level, the transaction's snapshot would hold back vacuum.
        take: statement(format!("BEGIN; {READ_COMMITTED}{timeout}; {lock}")),
        // A session lock bridges the two transactions. If this fails halfway, the connection closes
        // inside a transaction, and a pooler then discards the session.
        heartbeat: statement(format!(
            "SELECT pg_try_advisory_lock({key}); COMMIT AND CHAIN; {timeout}; \
             {lock}; SELECT pg_advisory_unlock({key}); {lock}"
        )),
        release: statement("ROLLBACK".to_owned()),
    }
}
