//! The route of a statement in a transaction: a sqlx connection, or another client's driver.
//!
//! Both routes return sqlx's errors, so statements and their error handling exist once.

#[cfg(feature = "_postgres")]
use super::bridge::Bridge;
use super::rows::Rows;
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    sql::statement::Statement,
};

/// A borrowed connection. A driver accepts one SQL statement at a time.
#[expect(missing_debug_implementations, reason = "users cannot name it")]
pub enum Link<'c, DB: sqlx::Database> {
    Sqlx(&'c mut DB::Connection),
    #[cfg(feature = "_postgres")]
    Driver(&'c mut (dyn Bridge + 'c)),
}

impl<DB: SqlDatabase> Link<'_, DB> {
    /// Returns the number of affected rows.
    pub(crate) async fn run(&mut self, statement: Statement) -> sqlx::Result<u64> {
        match self {
            Self::Sqlx(connection) => DialectOf::<DB>::run(connection, statement).await,
            #[cfg(feature = "_postgres")]
            Self::Driver(driver) => driver.run_statement(statement).await,
        }
    }

    pub(crate) async fn fetch(&mut self, statement: Statement) -> sqlx::Result<Rows<DB>> {
        match self {
            Self::Sqlx(connection) => {
                DialectOf::<DB>::fetch(connection, statement).await.map(Rows::Sqlx)
            }
            #[cfg(feature = "_postgres")]
            Self::Driver(driver) => driver.fetch_statement(statement).await.map(Rows::Driver),
        }
    }

    /// Runs statements without parameters in one round trip.
    pub(crate) async fn script(&mut self, sql: &str) -> sqlx::Result<()> {
        match self {
            Self::Sqlx(_) => self.run(Statement::new(&sql.into()).inlined()).await.map(drop),
            #[cfg(feature = "_postgres")]
            Self::Driver(driver) => driver.script(sql).await,
        }
    }
}
