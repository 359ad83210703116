//! Shared transactions on PostgreSQL. Nothing outlasts the transaction, so they work through a pooler.

use std::time::Duration;

use sqlx::{PgConnection, PgPool, Postgres};

use super::limits::Scope;
use crate::{
    database::{
        limits::TransactionLimits as _,
        sharing::{NEXT_HANDLER, SharedTransactions},
    },
    dialects::postgres::{PostgresDialect, is_outside_transaction, only_in_transaction},
};

/// Leaves a lock cycle long before `deadlock_timeout` picks a victim.
const LOCK_WAIT: Duration = Duration::from_millis(20);

/// A commit has to run this cursor's query. That ends the session, so that a handler which ignores
/// the error cannot write outside the transaction either. Failing that, the query fails.
const GUARD: &str = "DECLARE acemq_shared NO SCROLL CURSOR WITH HOLD FOR \
    SELECT pg_terminate_backend(pg_backend_pid())::text \
    UNION ALL SELECT current_setting('a handler must not commit a shared transaction')";

/// Deferred triggers run in the commit, where they must not meet our lock limit.
pub(crate) const COMMIT: &str = "RELEASE acemq_shared; CLOSE acemq_shared; \
    SELECT set_config('lock_timeout', current_setting('acemq.own_lock_timeout'), true); \
    COMMIT AND CHAIN";

/// The statements that follow `BEGIN`, each after a semicolon.
pub(crate) fn after_begin() -> String {
    format!(
        "; SELECT set_config('acemq.own_lock_timeout', current_setting('lock_timeout'), true); \
         SET LOCAL lock_timeout = {}; {GUARD}; SAVEPOINT acemq_shared",
        LOCK_WAIT.as_millis()
    )
}

impl SharedTransactions<Postgres> for PostgresDialect {
    const CAN_SHARE: bool = true;
    const LOCK_WAIT: Option<Duration> = Some(LOCK_WAIT);

    async fn begin_shared(
        connection: &mut PgConnection,
        pool: &PgPool,
        timeout: Option<Duration>,
    ) -> sqlx::Result<Scope> {
        let mut scope = Self::begin(connection, pool, timeout, &after_begin()).await?;
        scope.commit = COMMIT;
        Ok(scope)
    }

    fn after_handler() -> String {
        only_in_transaction(NEXT_HANDLER)
    }

    fn has_ended(error: &sqlx::Error) -> bool {
        is_outside_transaction(error)
    }
}
