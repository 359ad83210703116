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
#![cfg_attr(
    not(feature = "_all-tests"),
    allow(dead_code, unused_imports, reason = "some helpers serve only slow tests and soaks")
)]

mod checkpoints;
mod idempotency;
mod maintenance;
#[cfg(feature = "_postgres")]
mod neighbours;
mod outbox;
#[cfg(feature = "_postgres")]
mod row_versions;
mod saga;
mod schemas;
#[cfg(feature = "_postgres")]
mod sending;
mod sessions;
#[cfg(feature = "_all-tests")]
mod slow;
mod support;
mod tables;
mod transaction;
mod unreadable_times;
