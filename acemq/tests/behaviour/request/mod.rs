//! Request/reply, on every broker.

mod abandoned;
mod answering;
mod asking;
mod direct;
#[cfg(feature = "encryption")]
mod encrypted;
mod fixture;
mod losses;
mod metrics;
mod wire;
