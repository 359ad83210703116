//! Health checks, readiness and liveness.
//!
//! [`Client::health`](crate::Client::health) probes the broker and reports on every component that
//! the client has started. [`Client::is_ready`](crate::Client::is_ready) and
//! [`Client::is_live`](crate::Client::is_live) return immediately and suit Kubernetes probes. The
//! `actuator` feature serves all three over HTTP.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! let mq = acemq::connect("memory://health-module").await?;
//! assert_eq!(mq.health().await.status, acemq::health::HealthStatus::Up);
//! assert!(mq.is_ready());
//!
//! mq.close().await?;
//! assert!(!mq.is_ready());
//! # Ok(()) }
//! ```
//!
//! # When a component is degraded
//!
//! A degraded component runs, but some of its work is late or failing. The cause usually affects
//! every replica, so the process stays ready.
//!
//! A **consumer** is degraded while:
//!
//! - A store that it needs, such as its inbox, is unavailable or lacks a table or grant.
//! - Its circuit breaker is open, or a handler hangs.
//! - Every message fails. That means three different messages, without a success for five seconds.
//!   Each handler of a router is also watched alone. The report ends at the next success, or about
//!   three minutes after the last failure. After `retry_after`, it says that the handler asked to
//!   wait.
//! - It has dead-lettered or parked 18 of its last 20 messages, the latest within five minutes.
//! - A message has waited over 30 seconds for another transaction or a missing table.
//! - An ordering key or partition waits behind a failed message.
//! - It has received an unknown type or shape in the last five minutes.
//! - The broker keeps refusing a retry, dead letter, reply or forwarded message. The report ends
//!   when that publish succeeds, or 90 seconds after its last failure.
//!
//! A **consumer group** is degraded while only some of its consumers work.
//!
//! A **pipeline step** or **responder** is degraded while the claim-check store or schema registry
//! fails for its outputs. A store that never answers is noticed after a call's three timeouts,
//! which take 90 seconds by default. The report ends when the store accepts an output. It also ends
//! if no message waits in this replica and no handler starts within 90 seconds of the last failure,
//! because nothing then shows whether the store still fails. A pipeline is also degraded while it
//! receives runs that began with another release's steps.
//!
//! A **relay** is degraded while:
//!
//! - The broker or the database fails. After the broker has refused records, the report ends when
//!   any record is published, or after five minutes.
//! - Records are published over a minute late.
//! - Records have used up their attempts, which it checks once a minute.
//! - A claim has outlasted its lease. The report ends when the relay publishes a record or its
//!   store has no due one, or after five leases without another such claim.
//!
//! An ordered relay that fails to publish hands the leader lock to another replica. If it were up
//! at once, replicas that all fail in turn would look healthy. It therefore stays degraded until
//! the records that were waiting are published, but at most for a lease and two confirm timeouts,
//! which is 80 seconds by default.
//!
//! A **saga worker** is degraded while its database fails, a step waits for a missing table or
//! grant, or it finds instances that it cannot resume. Every ten seconds it also checks whether an
//! instance has been due for a minute longer than the poll interval.
//!
//! Both **connections** are degraded while the client closes. The consuming one is also degraded
//! while it cannot restore an exchange, queue or binding.
//!
//! **Maintenance** is degraded while the last purge of one of its stores has failed.
//!
//! To see what one component is doing, call its `state()`.

mod check;
mod component;
mod status;

pub use self::status::{Health, HealthComponent, HealthStatus};
