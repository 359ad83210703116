//! The route of a statement in a transaction: a sqlx connection, or another client's driver.
//!
//! Both routes return sqlx's errors, so statements and their error handling exist once.

use std::time::SystemTime;

#[cfg(feature = "_postgres")]
use crate::driver::{self, bridge::Bridge};
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    statement::Statement,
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

/// The result of a query.
pub(crate) enum Rows<DB: SqlDatabase> {
    Sqlx(Vec<DB::Row>),
    #[cfg(feature = "_postgres")]
    Driver(Vec<driver::Row>),
}

impl<DB: SqlDatabase> Rows<DB> {
    pub(crate) fn first(&self) -> Option<Row<'_, DB>> {
        self.get(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Row<'_, DB>> {
        (0..).map_while(|index| self.get(index))
    }

    /// Whether the first row starts with the number 1.
    pub(crate) fn is_one(&self) -> bool {
        self.first().and_then(|row| row.integer(0)) == Some(1)
    }

    fn get(&self, index: usize) -> Option<Row<'_, DB>> {
        match self {
            Self::Sqlx(rows) => rows.get(index).map(Row::Sqlx),
            #[cfg(feature = "_postgres")]
            Self::Driver(rows) => rows.get(index).map(Row::Driver),
        }
    }
}

/// A borrowed row. Its readers return `None` for a null or unreadable column.
pub(crate) enum Row<'r, DB: SqlDatabase> {
    Sqlx(&'r DB::Row),
    #[cfg(feature = "_postgres")]
    Driver(&'r driver::Row),
}

impl<DB: SqlDatabase> Row<'_, DB> {
    pub(crate) fn bytes(self, column: usize) -> Option<Vec<u8>> {
        match self {
            Self::Sqlx(row) => DialectOf::<DB>::bytes(row, column),
            #[cfg(feature = "_postgres")]
            Self::Driver(row) => row.bytes(column),
        }
    }

    pub(crate) fn text(self, column: usize) -> Option<String> {
        String::from_utf8(self.bytes(column)?).ok()
    }

    pub(crate) fn integer(self, column: usize) -> Option<i64> {
        match self {
            Self::Sqlx(row) => DialectOf::<DB>::integer(row, column),
            #[cfg(feature = "_postgres")]
            Self::Driver(row) => row.integer(column),
        }
    }

    pub(crate) fn time(self, column: usize) -> Option<SystemTime> {
        match self {
            Self::Sqlx(row) => DialectOf::<DB>::read_time(row, column),
            #[cfg(feature = "_postgres")]
            Self::Driver(row) => crate::time::from_micros(row.integer(column)?),
        }
    }
}

impl<DB: SqlDatabase> Clone for Row<'_, DB> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<DB: SqlDatabase> Copy for Row<'_, DB> {}
