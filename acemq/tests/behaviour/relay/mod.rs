//! The outbox relay, on every broker and through faults.

mod adding;
mod bench;
mod closing;
mod faults;
mod leases;
mod marking;
mod ordering;
mod pipelining;
mod relaying;
mod wire;
