//! Decides whether work waits after a statement is refused in the caller's transaction.

use acemq::{ErrorKind, Result};

use super::{StoreSql, StoreTable};
use crate::database::{SqlDatabase, fault::Inaccessible};

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    /// Marks a missing table or grant as an outage, so that the handler or step is deferred.
    ///
    /// If transactions set their own role, a missing grant is left unmarked, because waiting for one
    /// tenant's grant would delay the others. A missing table is an outage even then, or renaming it
    /// would compensate sagas.
    pub(crate) fn mark_outage<T>(&self, result: Result<T>) -> Result<T> {
        result.map_err(|error| match error.kind() {
            ErrorKind::Refused if self.transactions_set_role => error,
            ErrorKind::Refused | ErrorKind::NotFound => {
                error.with_hint(Inaccessible { table: self.table.to_string() })
            }
            _ => error,
        })
    }
}
