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
    connection::pool_state::on_extra_connection,
    database::{
        limits::{TransactionLimits, idle_limit},
        sharing::SharedTransactions,
    },
    dialects::mysql::{MySqlDialect, lacks_savepoint, number, run_all, run_if_in_transaction},
    sql::statement::Statement,
};

#[derive(Debug)]
pub struct Scope {
    /// The quoted name of the lock, while the session holds it.
    lock: Option<String>,
    sets_wait_timeout: bool,
    /// Runs just before the commit.
    last: Option<Statement>,
}

impl TransactionLimits<MySql> for MySqlDialect {
    const COMMITS_IMPLICITLY: bool = true;

    type Scope = Scope;

    async fn begin(
        connection: &mut MySqlConnection,
        _: &MySqlPool,
        timeout: Option<Duration>,
        more: &str,
    ) -> sqlx::Result<Scope> {
        let lock = format!("'acemq-{}'", Uuid::new_v4());
        let idle = timeout.map(|timeout| {
            format!(
                "SET @acemq_wait_timeout = @@wait_timeout, \
             wait_timeout = CAST(LEAST(@@wait_timeout, {}) AS UNSIGNED); ",
                idle_limit(timeout).as_secs()
            )
        });
        let begin = format!("{}BEGIN{more}", idle.unwrap_or_default());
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
        Ok(Scope { lock, sets_wait_timeout: timeout.is_some(), last: None })
    }

    // Releasing the lock here saves a round trip after the commit.
    async fn before_commit(
        connection: &mut MySqlConnection,
        scope: &mut Scope,
    ) -> sqlx::Result<bool> {
        let release = Vec::from_iter(scope.release_lock());
        let is_open = run_if_in_transaction(connection, release, Vec::new()).await?;
        scope.lock.take_if(|_| is_open);
        Ok(is_open)
    }

    fn send_with_commit(scope: &mut Scope, statement: Statement) {
        scope.last = Some(statement);
    }

    // The commit is last, so that an error never follows a successful one.
    async fn commit_if_open(
        connection: &mut MySqlConnection,
        scope: &mut Scope,
    ) -> sqlx::Result<bool> {
        let (mut sql, values) = match scope.last.take() {
            Some(last) => (vec![last.sql.to_string()], last.values),
            None => (Vec::new(), Vec::new()),
        };
        sql.extend(scope.restore_sql());
        sql.push("COMMIT".to_owned());
        let is_open = run_if_in_transaction(connection, sql, values).await?;
        if is_open {
            *scope = Scope { lock: None, sets_wait_timeout: false, last: None };
        }
        Ok(is_open)
    }

    async fn commit_if_marked(
        connection: &mut MySqlConnection,
        scope: &mut Scope,
    ) -> sqlx::Result<bool> {
        Self::send_with_commit(scope, Statement::new(&"RELEASE SAVEPOINT acemq_mark".into()));
        match Self::commit_if_open(connection, scope).await {
            Err(sqlx::Error::Database(error)) if lacks_savepoint(&*error, "acemq_mark") => {
                Ok(false)
            }
            result => result,
        }
    }

    fn needs_restore(scope: &Scope) -> bool {
        scope.sets_wait_timeout || scope.lock.is_some()
    }

    async fn restore(connection: &mut MySqlConnection, scope: &Scope) -> sqlx::Result<()> {
        run_all(connection, &scope.restore_sql()).await
    }

    async fn cancel(pool: &MySqlPool, scope: &Scope) -> bool {
        let Some(lock) = &scope.lock else { return true };
        let killed = on_extra_connection(pool, async |connection| {
            // ProxySQL would take a literal id for one of its own sessions.
            match run_all(connection, &[format!("KILL IS_USED_LOCK({lock})")]).await {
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

// Only XA could refuse a handler's commit, and it breaks crash recovery, Galera and change data
// capture. Under the default isolation level, all handlers would also read the first one's snapshot.
impl SharedTransactions<MySql> for MySqlDialect {}

impl Scope {
    fn restore_sql(&self) -> Vec<String> {
        let reset = "SET wait_timeout = @acemq_wait_timeout, @acemq_wait_timeout = NULL";
        let reset = self.sets_wait_timeout.then(|| reset.to_owned());
        reset.into_iter().chain(self.release_lock()).collect()
    }

    fn release_lock(&self) -> Option<String> {
        self.lock.as_ref().map(|lock| format!("DO RELEASE_LOCK({lock})"))
    }
}
