//! The drivers of the supported clients. Each is behind a feature that names the client's version.

#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool_postgres_0_15;
#[cfg(feature = "diesel-async-0_10")]
mod diesel_async_0_10;
#[cfg(feature = "sea-orm-2")]
mod sea_orm_2;
#[cfg(feature = "sqlx-0_8")]
mod sqlx_0_8;

/// The text of deadpool's `PoolError::Timeout(TimeoutType::Wait)`. The pools of other clients have it
/// too, so it counts only while ours has no free connection.
#[cfg(any(feature = "deadpool-postgres-0_15", feature = "diesel-async-0_10"))]
const DEADPOOL_TIMEOUT: &str = "Timeout occurred while waiting for a slot to become available";
