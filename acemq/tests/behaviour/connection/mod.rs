//! Connecting, reconnecting and blocked connections.

mod addresses;
mod closing;
mod connecting;
mod events;
mod late_broker;
#[cfg(target_os = "linux")]
mod leftovers;
mod login;
mod names;
mod runtimes;
mod settings;
#[cfg(unix)]
mod signal;
mod slow;
mod soak;
