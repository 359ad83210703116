//! The drivers of the supported clients. Each is behind a feature that names the client's version.

#[cfg(feature = "deadpool-postgres-0_15")]
mod deadpool_postgres_0_15;
#[cfg(feature = "diesel-async-0_10")]
mod diesel_async_0_10;
#[cfg(feature = "sea-orm-2")]
mod sea_orm_2;
#[cfg(feature = "sqlx-0_8")]
mod sqlx_0_8;
