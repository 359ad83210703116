//! Request/reply, on every broker.

mod abandoned;
mod answering;
mod asking;
mod direct;
mod fixture;
mod losses;
mod metrics;
mod wire;
