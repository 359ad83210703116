//! The conformance suite of the transports.
//!
//! Each behaviour is written once, against the transport traits, and runs as a separate test on the
//! memory transport, RabbitMQ 3.x and RabbitMQ 4.x. If memory and RabbitMQ disagree, memory is
//! wrong. If RabbitMQ's versions disagree, memory follows 4.0.
//!
//! A behaviour takes a [`Fixture`], which provides unique names and cleans up afterwards.

mod alternates;
mod consuming;
mod dead_letters;
mod declaring;
mod delivery_limit;
mod exchange_bindings;
mod expiry;
mod fixture;
mod headers;
mod lengths;
mod limits;
mod properties;
mod publishing;
mod routing;
mod sharing;
#[cfg(feature = "_all-tests")]
mod soak;
mod strategies;

use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
};

use futures_util::FutureExt as _;

use self::fixture::Fixture;
#[cfg(feature = "_amqp")]
use super::AmqpTransport;
use super::{MemoryTransport, Transport};

/// Generates a test for each behaviour on each transport.
macro_rules! conformance {
    ($($behaviour:ident),+ $(,)?) => {
        mod memory {
            $(#[tokio::test] async fn $behaviour() {
                $crate::transport::conformance::on_memory(super::$behaviour).await;
            })+
        }
        #[cfg(all(feature = "_amqp", feature = "_all-tests"))]
        mod rabbitmq3 {
            $(#[tokio::test] #[ignore = "needs RabbitMQ"] async fn $behaviour() {
                let url = testkit::amqp_url();
                $crate::transport::conformance::on_rabbitmq(url, 3, super::$behaviour).await;
            })+
        }
        #[cfg(feature = "_amqp")]
        mod rabbitmq4 {
            $(#[tokio::test] #[ignore = "needs RabbitMQ"] async fn $behaviour() {
                let url = testkit::amqp4_url();
                $crate::transport::conformance::on_rabbitmq(url, 4, super::$behaviour).await;
            })+
        }
    };
}
use conformance;

async fn on_memory<F>(behaviour: fn(Arc<Fixture>) -> F)
where
    F: Future<Output = ()>,
{
    // A private broker, which lives as long as its transport.
    let name = testkit::unique("conformance");
    run(Arc::new(MemoryTransport::new(&name).unwrap()), 4, behaviour).await;
}

#[cfg(feature = "_amqp")]
async fn on_rabbitmq<F>(url: String, version: u8, behaviour: fn(Arc<Fixture>) -> F)
where
    F: Future<Output = ()>,
{
    run(Arc::new(AmqpTransport::new(&url).unwrap()), version, behaviour).await;
}

/// Runs a behaviour and cleans up, even if it fails.
async fn run<F>(transport: Arc<dyn Transport>, version: u8, behaviour: fn(Arc<Fixture>) -> F)
where
    F: Future<Output = ()>,
{
    let fixture = Arc::new(Fixture::new(transport, version).await);
    let outcome = AssertUnwindSafe(behaviour(fixture.clone())).catch_unwind().await;
    fixture.clean_up().await;
    if let Err(failed) = outcome {
        resume_unwind(failed);
    }
}
