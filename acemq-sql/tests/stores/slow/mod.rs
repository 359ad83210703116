//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

#[cfg(all(
    feature = "deadpool-postgres-0_15",
    feature = "diesel-async-0_10",
    feature = "sea-orm-2",
    feature = "sqlx-0_8"
))]
mod clients;
#[cfg(all(feature = "conformance", feature = "deadpool-postgres-0_15"))]
mod drivers;
#[cfg(feature = "_postgres")]
mod lagging_standby;
#[cfg(all(feature = "_mysql", feature = "_postgres"))]
mod refusals;
#[cfg(all(feature = "_mysql", feature = "_postgres"))]
mod rotation;
#[cfg(feature = "_postgres")]
mod stream_retention;
