//! Request/reply, on every broker.

mod abandoned;
mod answering;
mod asking;
mod bench;
mod direct;
mod losses;
mod metrics;
mod wire;
