//! Shared parts of the background components: lifecycle, health, backoff, leases and store calls.

mod backoff;
mod component;
mod lease;
mod lifecycle;
pub(crate) mod store_call;

pub use self::component::ComponentKind;
pub(crate) use self::{
    backoff::Backoff,
    component::{Component, Condition, Phase, Report},
    lease::renew_periodically,
    lifecycle::{GRACE, Lifecycle},
};
