//! The leader lock on PostgreSQL.
//!
//! It is a transaction-level advisory lock, so it also holds through a pooler in transaction mode
//! and leaves nothing in the pooler's sessions. The transaction is replaced at every heartbeat, so
//! it never grows old.

use super::{syntax::READ_COMMITTED, text::literal};
use crate::{
    leader_lock::{LockSql, SESSION_TIMEOUT_SECS},
    statement::Statement,
    table::Table,
};

/// The namespace of acemq's advisory locks: `acem` in the upper 32 bits.
const RELAYS: i64 = 0x6163_656d << 32;

pub(super) fn statements(table: &Table) -> LockSql {
    let statement = |sql: String| Statement::new(&sql.into()).inlined();
    // The key is the table's OID, so it does not depend on the search path.
    let name = literal(&table.quoted('"'));
    let key = format!("{RELAYS} + COALESCE(to_regclass({name})::oid::bigint, hashtext({name}))");
    let timeout =
        format!("SET LOCAL idle_in_transaction_session_timeout = '{SESSION_TIMEOUT_SECS}s'");
    let lock = format!(
        "SELECT pg_try_advisory_xact_lock({key})::int::bigint, (pg_is_in_recovery() \
         OR current_setting('default_transaction_read_only') = 'on')::int::bigint"
    );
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
