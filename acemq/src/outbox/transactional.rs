//! Adding records without knowing the database.

use super::record::OutboxRecord;
use crate::error::Result;

/// An outbox that can add a record in a transaction of type `X`, such as `acemq_sql::SqlOutbox`.
/// A [pipeline step](crate::pipeline::Steps::with_inbox) commits its output this way.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot add a record in a `{X}`",
    note = "pass an `SqlOutbox` on the same database as the inbox"
)]
pub trait TransactionalOutbox<X>: Send + Sync + 'static {
    /// Adds `record`, so that it is published if `transaction` commits. A repeated record is ignored.
    ///
    /// # Errors
    /// If the database is unavailable or refuses the record.
    ///
    /// # Cancellation
    /// If the future is dropped, the record may have been added.
    fn add_in(
        &self,
        transaction: &mut X,
        record: &OutboxRecord,
    ) -> impl Future<Output = Result<()>> + Send;
}
