//! Checks a store's source of transactions before their first use.

use acemq::Result;

use super::{owned::OwnedTransaction as _, source::TransactionSource};
use crate::{
    connection::failure::failed,
    database::SqlDatabase,
    store_table::{StoreSql, StoreTable},
};

/// Fails unless a driver's pool reaches the store's table. The check has a transaction of its own,
/// because its query would keep a saga step from choosing an isolation level.
pub(crate) async fn check_source<DB: SqlDatabase, S: StoreSql<DB>, D: TransactionSource<DB>>(
    table: &StoreTable<DB, S>,
    source: &D,
) -> Result<()> {
    if !D::IS_DRIVER || table.has_checked_driver() {
        return Ok(());
    }
    // Boxed, so that the future of every claim does not carry room for it.
    Box::pin(async {
        let context = || table.context("begin a transaction");
        let mut connection = source.acquire(table.pool(), None).await.map_err(failed(context))?;
        connection.begin().await.map_err(failed(context))?;
        let checked = table.sql_on(&mut connection.link()).await;
        connection.roll_back().await;
        checked.map(drop)
    })
    .await
}
