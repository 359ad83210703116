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

mod check;
mod component;
mod status;

pub use self::status::{Health, HealthComponent, HealthStatus};
