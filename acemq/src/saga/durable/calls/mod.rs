//! The handle of a durable saga, and the calls that an application makes on it.

pub(super) mod cancel;
mod input;
mod locked;
pub(super) mod notify;
pub(super) mod reply;
mod route_reply;
mod run;
pub(super) mod saga;
mod testing;
mod watch;
