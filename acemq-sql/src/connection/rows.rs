//! The rows of a query, from sqlx or from a driver.

use std::time::{Duration, SystemTime};

use crate::database::{Dialect, DialectOf, SqlDatabase};
#[cfg(feature = "_postgres")]
use crate::{database::query, sql::time::from_micros};

/// The result of a query.
pub(crate) enum Rows<DB: SqlDatabase> {
    Sqlx(Vec<DB::Row>),
    #[cfg(feature = "_postgres")]
    Driver(Vec<query::Row>),
}

impl<DB: SqlDatabase> Rows<DB> {
    pub(crate) fn first(&self) -> Option<RowRef<'_, DB>> {
        self.get(0)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = RowRef<'_, DB>> {
        (0..).map_while(|index| self.get(index))
    }

    /// The texts of a query with one column.
    pub(crate) fn texts(&self) -> Vec<String> {
        self.iter().filter_map(|row| row.text(0)).collect()
    }

    /// The result of a query for one number.
    pub(crate) fn integer(&self) -> Option<i64> {
        self.first()?.integer(0)
    }

    /// The result of a query for one count.
    pub(crate) fn count(&self) -> u64 {
        self.integer().unwrap_or_default().unsigned_abs()
    }

    /// The result of a query for one time.
    pub(crate) fn time(&self) -> Option<SystemTime> {
        self.first()?.time(0)
    }

    pub(crate) fn is_one(&self) -> bool {
        self.integer() == Some(1)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first().is_none()
    }

    fn get(&self, index: usize) -> Option<RowRef<'_, DB>> {
        match self {
            Self::Sqlx(rows) => rows.get(index).map(RowRef::Sqlx),
            #[cfg(feature = "_postgres")]
            Self::Driver(rows) => rows.get(index).map(RowRef::Driver),
        }
    }
}

/// A borrowed row. Its readers take a position from [`columns`](crate::sql::columns), and return
/// `None` for a null, missing or unreadable column.
pub(crate) enum RowRef<'r, DB: SqlDatabase> {
    Sqlx(&'r DB::Row),
    #[cfg(feature = "_postgres")]
    Driver(&'r query::Row),
}

impl<DB: SqlDatabase> RowRef<'_, DB> {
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

    /// 0 for null or a negative number.
    pub(crate) fn count(self, column: usize) -> u64 {
        self.integer(column).unwrap_or_default().max(0).unsigned_abs()
    }

    pub(crate) fn flag(self, column: usize) -> bool {
        self.integer(column) == Some(1)
    }

    /// 0 for a negative age, which means that the writer's clock was ahead of the database's.
    pub(crate) fn age(self, column: usize) -> Option<Duration> {
        Some(Duration::from_micros(self.integer(column)?.max(0).unsigned_abs()))
    }

    pub(crate) fn time(self, column: usize) -> Option<SystemTime> {
        match self {
            Self::Sqlx(row) => DialectOf::<DB>::read_time(row, column),
            #[cfg(feature = "_postgres")]
            Self::Driver(row) => from_micros(row.integer(column)?),
        }
    }
}

impl<DB: SqlDatabase> Clone for RowRef<'_, DB> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<DB: SqlDatabase> Copy for RowRef<'_, DB> {}
