//! Fault injection against private brokers and through proxies.
//! `docs/reference/failures.md` lists the expected results.
//!
//! ```sh
//! ./test -- --test faults -- --nocapture
//! ```
//!
//! The cycles print what went in and out. `ACEMQ_FAULTS_CYCLES=2000` makes a soak of them, and
//! `ACEMQ_FAULTS_SEED=7` repeats the choices of an earlier run, though not the machine's timing.

#![expect(
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "what goes wrong here is a failure of the test, which says what it did"
)]

mod access;
mod alarms;
mod cycles;
mod fault;
mod ledger;
mod line;
mod load;
mod network;
mod node;
mod queues;
mod resigning;
mod slow_broker;
mod totals;
