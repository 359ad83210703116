//! Every store on every database. One binary, so that the generic code of sqlx is compiled once.
//!
//! MariaDB and MySQL are one Rust type, so the suites are compiled only for `mariadb`. `./test --all`
//! repeats them with `ACEMQ_TEST_MYSQL_AS_MARIADB=1`, which runs them on MySQL, and with
//! `ACEMQ_TEST_SNAPSHOT_ISOLATION=1`, which turns on MariaDB's `innodb_snapshot_isolation`.

#![allow(clippy::duplicate_mod, reason = "one suite, compiled for each enabled database")]
#![expect(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "what goes wrong here is a failure of the test"
)]

mod checkpoints;
#[cfg(all(
    feature = "deadpool-postgres-0_15",
    feature = "diesel-async-0_10",
    feature = "sea-orm-2",
    feature = "sqlx-0_8"
))]
mod clients;
#[cfg(all(feature = "conformance", feature = "deadpool-postgres-0_15"))]
mod drivers;
mod idempotency;
mod maintenance;
#[cfg(feature = "_postgres")]
mod neighbours;
mod outbox;
mod saga;
mod schemas;
mod sessions;
mod support;
mod tables;
mod transaction;
