//! Delayed messages, without a broker plugin.
//!
//! If the service has a database, use `set_timer` on an outbox of `acemq-sql`. A timer commits with
//! your writes, and can be moved or cancelled. For a schedule that repeats, see
//! [`Recurring`](crate::Recurring). Choose the scheduler if there is no database, or to share
//! delayed messages with the other AceMQ libraries.
//!
//! [`Client::scheduler`](crate::Client::scheduler) starts a [`Scheduler`]. A scheduled message
//! passes through fixed-TTL queues until it is due. Its headers hold the destination and due time,
//! so any running scheduler can forward it. Delivery is at least once and never early.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! use std::time::Duration;
//!
//! let mq = acemq::connect("memory://scheduler-intro").await?;
//! mq.declare_queue(&acemq::Queue::new("reminders").dead_letters()).await?;
//! let scheduler = mq.scheduler().await?;
//! scheduler.after(Duration::from_secs(60), "", "reminders", "invoice-7").await?;
//! # mq.close().await
//! # }
//! ```
//!
//! Each move between the delay queues drops the broker's headers. A due message that is unroutable waits
//! in the 10-second queue for its next attempt.

mod builder;
mod counters;
mod delay_queues;
mod fallback;
#[cfg(all(any(test, fuzzing), feature = "_management"))]
pub(crate) mod fuzzing;
mod handle;
mod mover;
mod schedule;
mod scheduled;
mod send;
#[cfg(test)]
mod tests;

pub use self::{
    builder::SchedulerBuilder, counters::SchedulerCounters, handle::Scheduler, schedule::Schedule,
    send::ScheduleMessage,
};
