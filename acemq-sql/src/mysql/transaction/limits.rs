//! Transaction limits on MySQL and MariaDB.
//!
//! The server does not notice a closed connection during a statement, so another session has to
//! kill it. A named lock identifies the session: after a restart or failover, its connection id
//! could belong to someone else.

use std::time::Duration;

use sqlx::{
    AssertSqlSafe, MySql, MySqlConnection, MySqlPool, SqlSafeStr as _,
    mysql::MySqlTransactionManager,
};
use sqlx_core::transaction::TransactionManager as _;
use uuid::Uuid;

use crate::{
    database::Dialect as _,
    mysql::{MySqlDialect, number},
    session::pool_state::on_extra_connection,
    statement::Statement,
    transaction::limits::{TransactionLimits, idle_limit},
};

#[derive(Debug)]
pub struct Scope {
    /// The quoted name of the lock, while the session holds it.
    lock: Option<String>,
    sets_wait_timeout: bool,
}

impl TransactionLimits<MySql> for MySqlDialect {
    type Scope = Scope;

    async fn begin(
        connection: &mut MySqlConnection,
        _: &MySqlPool,
        timeout: Option<Duration>,
    ) -> sqlx::Result<Scope> {
        let lock = format!("'acemq-{}'", Uuid::new_v4());
        let idle = timeout.map(|timeout| {
            format!(
                "SET @acemq_wait_timeout = @@wait_timeout, \
                 wait_timeout = CAST(LEAST(@@wait_timeout, {}) AS UNSIGNED); ",
                idle_limit(timeout).as_secs()
            )
        });
        let begin = format!("{}BEGIN", idle.unwrap_or_default());
        let mut run = async |sql: String| {
            MySqlTransactionManager::begin(connection, Some(AssertSqlSafe(sql).into_sql_str()))
                .await
        };
        let lock = match run(format!("DO GET_LOCK({lock}, 0); {begin}")).await {
            Ok(()) => Some(lock),
            // Galera clusters may refuse named locks. Their statements cannot be cancelled.
            Err(sqlx::Error::Database(_)) => run(begin).await.map(|()| None)?,
            Err(error) => return Err(error),
        };
        Ok(Scope { lock, sets_wait_timeout: timeout.is_some() })
    }

    // Releasing the lock here saves a round trip after the commit.
    async fn before_commit(
        connection: &mut MySqlConnection,
        scope: &mut Scope,
    ) -> sqlx::Result<bool> {
        // Outside a transaction, the savepoint is gone before it is released.
        let savepoint = "SAVEPOINT acemq_in_transaction; RELEASE SAVEPOINT acemq_in_transaction";
        match run(connection, [Some(savepoint.to_owned()), scope.release_lock()]).await {
            Ok(()) => {
                scope.lock = None;
                Ok(true)
            }
            // ER_SP_DOES_NOT_EXIST
            Err(error) if number(&error) == Some(1305) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn needs_restore(scope: &Scope) -> bool {
        scope.sets_wait_timeout || scope.lock.is_some()
    }

    async fn restore(connection: &mut MySqlConnection, scope: &Scope) -> sqlx::Result<()> {
        let reset = "SET wait_timeout = @acemq_wait_timeout, @acemq_wait_timeout = NULL";
        let reset = scope.sets_wait_timeout.then(|| reset.to_owned());
        run(connection, [reset, scope.release_lock()]).await
    }

    async fn cancel(pool: &MySqlPool, scope: &Scope) -> bool {
        let Some(lock) = &scope.lock else { return true };
        let killed = on_extra_connection(pool, async |connection| {
            // ProxySQL would take a literal id for one of its own sessions.
            match run(connection, [Some(format!("KILL IS_USED_LOCK({lock})"))]).await {
                // ER_NO_SUCH_THREAD: it has already ended.
                Err(error) if number(&error) == Some(1094) => Ok(()),
                result => result,
            }
        });
        if let Err(error) = killed.await {
            tracing::warn!(%error, "failed to kill the session of a cancelled transaction");
        }
        true
    }
}

impl Scope {
    fn release_lock(&self) -> Option<String> {
        self.lock.as_ref().map(|lock| format!("DO RELEASE_LOCK({lock})"))
    }
}

/// Runs the statements that are present in one round trip, if there are any.
async fn run<const N: usize>(
    connection: &mut MySqlConnection,
    statements: [Option<String>; N],
) -> sqlx::Result<()> {
    let sql = statements.into_iter().flatten().collect::<Vec<_>>().join("; ");
    if !sql.is_empty() {
        MySqlDialect::run(connection, Statement::new(&sql.into())).await?;
    }
    Ok(())
}
