//! Lets consecutive claims of a backlog skip the rows before them.
//!
//! PostgreSQL keeps the index entries of published rows for as long as an old snapshot is open, and
//! a scan from the start visits them all.

use parking_lot::Mutex;
use sqlx::Row;
use tokio::time::Instant;

use super::limits::MAX_SCAN_AGE;
use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    session::Session,
    statement::Statement,
};

/// The part of the backlog that a scan has yet to claim. Times are in the database's own notation.
#[derive(Debug)]
struct Window {
    from: String,
    /// When the scan started. A newer row could follow one that has committed behind the cursor.
    to: String,
    opened: Instant,
}

/// The window that the last claim left.
#[derive(Debug, Default)]
pub(crate) struct Cursor(Mutex<Option<Window>>);

impl Cursor {
    /// Claims `within` the last claim's window if there is one, and `from_start` if that finds nothing.
    pub(super) async fn fetch<DB: SqlDatabase>(
        &self,
        session: &mut Session<DB>,
        from_start: Statement,
        within: Option<Statement>,
    ) -> sqlx::Result<Vec<DB::Row>> {
        let window = self.0.lock().take().filter(|window| window.opened.elapsed() < MAX_SCAN_AGE);
        if let (Some(window), Some(within)) = (window, within) {
            let rows = session.fetch(within.text(&window.from).text(&window.to)).await?;
            if let Some(next) = Window::after::<DB>(&rows) {
                *self.0.lock() = Some(Window { from: next.from, ..window });
                return Ok(rows);
            }
        }
        let rows = session.fetch(from_start).await?;
        *self.0.lock() = Window::after::<DB>(&rows);
        Ok(rows)
    }
}

impl Window {
    fn after<DB: SqlDatabase>(rows: &[DB::Row]) -> Option<Self> {
        let row = rows.first()?;
        let from_end = |place: usize| DialectOf::<DB>::text(row, row.len().checked_sub(place)?);
        Some(Self { from: from_end(2)?, to: from_end(1)?, opened: Instant::now() })
    }
}
