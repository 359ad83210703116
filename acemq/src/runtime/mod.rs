//! Shared parts of the background components: lifecycle, health, backoff, leases and store calls.

mod backoff;
mod blocking;
mod component;
mod lease;
mod lifecycle;
pub(crate) mod purge_progress;
mod recent_fault;
pub(crate) mod store_call;

pub(crate) use self::{
    backoff::Backoff,
    blocking::track_blocking,
    component::{Component, Condition, Consuming, Phase, Report},
    lease::renew_periodically,
    lifecycle::{GRACE, Lifecycle},
    recent_fault::RecentFault,
};
pub use self::{blocking::spawn_blocking, component::ComponentKind};
