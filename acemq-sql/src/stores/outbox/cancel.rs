//! Cancels a delayed record in the caller's transaction.

use acemq::Result;

use super::SqlOutbox;
use crate::{
    connection::{failure::failed_in_transaction, link::Link},
    database::SqlDatabase,
    sql::statement::{Planned, Statement},
    store_table::blame::Sent,
    transaction::OpenTransaction,
};

impl<DB: SqlDatabase> SqlOutbox<DB> {
    /// Deletes a [delayed](acemq::publish::MakeRecord::after) record in your transaction, and returns whether
    /// that was in time.
    ///
    /// After `true` and a commit, the record is never published, and its id can be used again.
    /// `false` means that a relay has claimed it, or that no delayed record has this id. Its handler
    /// should therefore check that the timeout still applies.
    ///
    /// Prefer [`set_timer`](Self::set_timer) and [`cancel_timer`](Self::cancel_timer). `add` ignores
    /// an id that has fired, so cancelling and adding again does not move a timer. On MySQL and
    /// MariaDB, cancelling an unknown id also locks a gap, which can deadlock with other inserts.
    ///
    /// ```
    /// # use acemq_sql::{SqlDatabase, SqlOutbox};
    /// # async fn example<DB: SqlDatabase>(outbox: SqlOutbox<DB>, pool: sqlx::Pool<DB>) -> anyhow::Result<()> {
    /// let mut transaction = pool.begin().await?;
    /// // … mark the order as paid …
    /// outbox.cancel(&mut transaction, "order-1:timeout").await?;
    /// transaction.commit().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// - [`ErrorKind::Refused`](acemq::ErrorKind::Refused) without the privileges `SELECT` and
    ///   `DELETE`.
    /// - Otherwise as [`add`](Self::add), if the table is missing or incompatible, or the database
    ///   fails. Roll back.
    ///
    /// # Cancellation
    /// If the future is dropped, the record may have been deleted. Roll back.
    #[doc(hidden)]
    pub async fn cancel(
        &self,
        transaction: &mut impl OpenTransaction<DB>,
        id: &str,
    ) -> Result<bool> {
        self.cancel_on(&mut transaction.connection(), id).await
    }

    pub(super) async fn cancel_on(&self, connection: &mut Link<'_, DB>, id: &str) -> Result<bool> {
        let sql = self.adding.sql_to_write_first(connection).await?;
        if !sql.may_hold(id) {
            return Ok(false);
        }
        let cancel = self.adding.plan(Statement::new(&sql.cancel).text(id), Planned::Uncached);
        let sent = Sent::now(&cancel);
        let deleted = connection.run(cancel).await.inspect_err(|_| self.adding.recheck_now());
        // An incompatible table explains a failed statement, so that error takes precedence.
        self.adding.sql_on(connection).await?;
        let context = || self.table.context(&format!("cancel record {id}"));
        let deleted = deleted.map_err(failed_in_transaction("SELECT and DELETE", context));
        Ok(self.adding.blame(sent, deleted).await? > 0)
    }
}
