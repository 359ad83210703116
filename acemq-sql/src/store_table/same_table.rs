//! Checks that a driver's connection reaches the same table as the store's own pool.
//!
//! Otherwise handlers would write to an outbox that no relay reads, or to an inbox that nobody purges.
//!
//! The caller holds the driver's connection, so a second one may never become free. The own pool is
//! therefore asked only if its remembered location does not settle the question.

use acemq::{Error, ErrorKind, Result};
use tokio::time::timeout;

use super::{CheckedDriver, StoreSql, StoreTable, inspection::RECHECK_TIMEOUT};
use crate::{
    connection::{failure::failed, link::Link, location::Location, pool_location::LOCATION_WAIT},
    database::SqlDatabase,
};

const OPERATION: &str = "use your client's transaction";

impl<DB: SqlDatabase, S: StoreSql<DB>> StoreTable<DB, S> {
    pub(super) async fn check_driver(&self, driver: &mut Link<'_, DB>) -> Result<()> {
        let location = Location::find(driver, Some(&self.table)).await;
        let location = location.map_err(failed(|| self.context(OPERATION)))?;
        let own = Location::remembered(&self.pool);
        if own.is_some_and(|own| location.resolves_like(&own, &self.table)) {
            self.accept_driver(&location);
            return Ok(());
        }
        // It outlives this call, so that it can use the connection that the failed call frees.
        let comparing = tokio::spawn(timeout(RECHECK_TIMEOUT, self.clone().compare(location)));
        if let Ok(Ok(Ok(compared))) = timeout(LOCATION_WAIT, comparing).await {
            return compared;
        }
        let text = format!(
            "{}: its first use needs a second connection, and the store's own pool had none within \
             {LOCATION_WAIT:?}; try again, and avoid this by opening that pool with \
             `driver::connect` and your client's search_path",
            self.context(OPERATION)
        );
        Err(Error::new(ErrorKind::Store, text))
    }

    async fn compare(self, driver: Location) -> Result<()> {
        let own = Location::of_pool(&self.pool, Some(&self.table)).await;
        let own = own.map_err(failed(|| self.context(OPERATION)))?;
        if driver.has_table_of(&own) {
            self.accept_driver(&driver);
            return Ok(());
        }
        let text = format!(
            "{}: your client finds {driver}, but the store's own pool finds {own}; give both the \
             same server, database and search_path, or set the store's `schema`",
            self.context(OPERATION)
        );
        Err(Error::new(ErrorKind::Config, text))
    }

    fn accept_driver(&self, driver: &Location) {
        self.driver.get_or_init(|| CheckedDriver { is_pooled: driver.is_pooled });
    }
}
