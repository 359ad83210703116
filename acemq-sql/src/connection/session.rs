//! A pooled connection for the statements of one call.

use sqlx::Pool;

use super::{pooled::Pooled, rows::Rows};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase, transaction::Fault},
    sql::statement::{Statement, Value},
};

/// How often a statement is repeated after a deadlock or after a read-only server refused it.
const RERUNS: usize = 2;

/// Returns its connection to the pool on drop, unless a session setting may be left behind.
pub(crate) struct Session<DB: SqlDatabase> {
    pool: Pool<DB>,
    connection: Option<Pooled<DB>>,
    /// Whether the last statement has certainly left no session setting behind.
    clean: bool,
}

impl<DB: SqlDatabase> Session<DB> {
    /// Takes a connection from the pool when it first needs one.
    pub(crate) fn new(pool: &Pool<DB>) -> Self {
        Self { pool: pool.clone(), connection: None, clean: true }
    }

    pub(crate) async fn connection(&mut self) -> sqlx::Result<&mut DB::Connection> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Pooled::acquire(&self.pool).await?,
        };
        Ok(self.connection.insert(connection))
    }

    /// Returns the number of affected rows.
    pub(crate) async fn run(&mut self, statement: Statement) -> sqlx::Result<u64> {
        let mut reruns = 0..RERUNS;
        loop {
            self.clean = false;
            let result = DialectOf::<DB>::run(self.connection().await?, statement.clone()).await;
            if !self.prepare_rerun(&result) || reruns.next().is_none() {
                return result;
            }
        }
    }

    pub(crate) async fn fetch(&mut self, statement: Statement) -> sqlx::Result<Rows<DB>> {
        self.fold(statement, Vec::new, Vec::push).await.map(Rows::Sqlx)
    }

    /// Adds each row to a value as it arrives. A rerun starts with a new value.
    pub(crate) async fn fold<T: Send>(
        &mut self,
        statement: Statement,
        start: impl Fn() -> T + Send,
        mut add: impl FnMut(&mut T, DB::Row) + Send,
    ) -> sqlx::Result<T> {
        let mut reruns = 0..RERUNS;
        loop {
            self.clean = false;
            let connection = self.connection().await?;
            let mut value = start();
            let mut visit = |row| add(&mut value, row);
            let result = DialectOf::<DB>::for_each(connection, statement.clone(), &mut visit).await;
            if !self.prepare_rerun(&result) || reruns.next().is_none() {
                return result.map(|()| value);
            }
        }
    }

    /// Records a statement's result. If it had no effect and may succeed next time, gives up the
    /// connection and returns `true`.
    fn prepare_rerun<T>(&mut self, result: &sqlx::Result<T>) -> bool {
        self.clean = result.is_ok();
        let Err(error) = result else { return false };
        if Fault::of::<DB>(error) == Fault::ReadOnly {
            if let Some(connection) = &mut self.connection {
                connection.set_close_on_drop(true);
            }
            close_idle(&self.pool);
        } else if !is_rolled_back(error) {
            return false;
        }
        *self = Self::new(&self.pool);
        true
    }

    /// Runs DDL, ignoring an object that already exists.
    pub(crate) async fn create(&mut self, sql: &str) -> sqlx::Result<()> {
        match self.run(Statement::new(&sql.into()).inlined()).await {
            Err(error) if !DialectOf::<DB>::already_exists(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// The `$1` of a batch change: the ids that `pick` selects, or without it the row limit.
    /// Returns `None` if `pick` finds no rows.
    pub(crate) async fn target(
        &mut self,
        pick: Option<Statement>,
        limit: i64,
    ) -> sqlx::Result<Option<Value>> {
        let Some(pick) = pick else { return Ok(Some(Value::Integer(limit))) };
        let ids = self.fetch(pick).await?.texts();
        Ok((!ids.is_empty()).then_some(Value::List(ids)))
    }
}

impl<DB: SqlDatabase> Drop for Session<DB> {
    fn drop(&mut self) {
        if let Some(connection) = &mut self.connection
            && !self.clean
            && DialectOf::<DB>::CHANGES_SESSION
        {
            connection.set_close_on_drop(true);
        }
    }
}

/// A deadlock or a serialization failure. Even single statements that lock in order can deadlock:
/// InnoDB takes gap locks when it checks for a duplicate key. SQLite's busy error is a timeout,
/// which a rerun would only prolong.
fn is_rolled_back(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|error| error.code());
    matches!(code.as_deref(), Some("40001" | "40P01"))
}

/// Closes the pool's idle connections. After a failover they still lead to the former primary, and
/// sqlx would keep them for up to 30 minutes.
pub(crate) fn close_idle<DB: SqlDatabase>(pool: &Pool<DB>) {
    for mut connection in Pooled::idle(pool) {
        connection.set_close_on_drop(true);
    }
}
