//! Shared parts of the background components: lifecycle, health, backoff and bounded store calls.

mod backoff;
mod component;
mod lifecycle;
pub(crate) mod store_call;

pub use self::component::ComponentKind;
pub(crate) use self::{
    backoff::Backoff,
    component::{Component, Condition, Phase, Report},
    lifecycle::{GRACE, Lifecycle},
};
