//! Finds and remembers where a PostgreSQL pool leads.

use std::time::Duration;

use sqlx::Pool;
use tokio::time::timeout;

use super::{link::Link, location::Location, pool_state::PoolState, session::Session};
use crate::{database::SqlDatabase, sql::table::Table};

/// How long a call waits for a pool's location.
pub(crate) const LOCATION_WAIT: Duration = Duration::from_secs(5);

impl Location {
    /// Asks a connection of the pool, and remembers the answer.
    pub(crate) async fn of_pool<DB: SqlDatabase>(
        pool: &Pool<DB>,
        table: Option<&Table>,
    ) -> sqlx::Result<Self> {
        let mut session = Session::new(pool);
        let link = &mut Link::<DB>::Sqlx(session.connection().await?);
        let location = Self::find(link, table).await?;
        *PoolState::of(pool).location.lock() = Some(location.clone());
        Ok(location)
    }

    /// Remembers a PostgreSQL pool's location while the caller holds no connection. After a failure,
    /// the call that needs it asks again.
    pub(crate) async fn learn<DB: SqlDatabase>(pool: &Pool<DB>) {
        if DB::NAME == "PostgreSQL" && Self::remembered(pool).is_none() {
            let _ = timeout(LOCATION_WAIT, Box::pin(Self::of_pool(pool, None))).await;
        }
    }

    pub(crate) fn remembered<DB: SqlDatabase>(pool: &Pool<DB>) -> Option<Self> {
        PoolState::of(pool).location.lock().clone()
    }
}
