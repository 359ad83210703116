//! Connecting, reconnecting and blocked connections.

mod addresses;
mod blocked;
mod certificates;
mod closing;
mod connecting;
mod events;
mod in_flight;
mod late_broker;
#[cfg(target_os = "linux")]
mod leftovers;
mod limits;
mod login;
mod names;
#[cfg(feature = "encryption")]
mod oauth;
mod quotas;
mod recovering;
mod runtimes;
mod settings;
#[cfg(unix)]
mod signal;
mod stalls;
