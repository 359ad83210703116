//! HTTP endpoints for Prometheus metrics, health and version information.
//!
//! Run [`Actuator`] as a standalone server, or add [`ActuatorBuilder::router`] to an axum
//! application. The endpoints have no authentication, and the server listens on loopback by
//! default.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> acemq::Result<()> {
//! let mq = acemq::connect("memory://actuator-module").await?;
//! let actuator = acemq::actuator::Actuator::builder(&mq).serve_at(([127, 0, 0, 1], 0)).await?;
//! println!("http://{}/acemq-health", actuator.address());
//!
//! mq.close().await?;
//! actuator.close().await;
//! # Ok(()) }
//! ```

mod builder;
mod coalesced;
mod health;
mod info;
mod prometheus;
mod routes;
mod server;

pub use self::{builder::ActuatorBuilder, prometheus::Prometheus, server::Actuator};
