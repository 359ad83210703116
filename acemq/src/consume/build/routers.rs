//! Refuses a router whose handlers would miss some of their messages.
//!
//! The broker gives each message of a queue to one consumer. If two modules subscribe to it with different
//! routers, each gets half of the other's events, and parks them.

use std::sync::{Arc, Weak};

use crate::{
    consume::run::{Settings, Shared, consumer_error},
    error::{ErrorKind, Result},
    util::sync::Mutex,
};

/// The consumers that have a router. It spans clients, because each module may connect by itself.
static ROUTED: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// Checks the router's types, and compares it with the routers that are running.
pub(super) fn check(settings: &Settings) -> Result<()> {
    if let Some(why) = fault(&settings.handling.identity.events) {
        return Err(consumer_error(&settings.queue, ErrorKind::Config, "start", &why));
    }
    let running = Vec::from_iter(ROUTED.lock().iter().filter_map(Weak::upgrade));
    refuse_other_router(settings, &running)
}

/// Adds a consumer that is about to run. Of two that have passed [`check`] together, one fails here.
pub(super) fn register(consumer: &Arc<Shared>) -> Result<()> {
    if consumer.settings.routes.is_empty() {
        return Ok(());
    }
    // Declared first, so that no consumer is dropped under the lock.
    let running: Vec<_>;
    let mut routed = ROUTED.lock();
    routed.retain(|other| other.strong_count() > 0);
    running = routed.iter().filter_map(Weak::upgrade).collect();
    refuse_other_router(&consumer.settings, &running)?;
    routed.push(Arc::downgrade(consumer));
    Ok(())
}

/// `types` is sorted.
fn fault(types: &[String]) -> Option<String> {
    let is_pattern = |name: &&String| name.split('.').any(|word| matches!(word, "*" | "#"));
    if let Some(pattern) = types.iter().find(is_pattern) {
        return Some(format!(
            "a router matches exact types, so the pattern {pattern:?} would match no message; add \
             each type, or bind the pattern with `Topology::bind` and use `mq.consumer`"
        ));
    }
    let repeated = &types.windows(2).find(|pair| pair[0] == pair[1])?[0];
    Some(format!(
        "the router has two handlers for {repeated:?}, but a message reaches only one; give each \
         handler its own queue, with a `subscribe` for each"
    ))
}

fn refuse_other_router(settings: &Settings, running: &[Arc<Shared>]) -> Result<()> {
    let competes = |other: &Arc<Shared>| {
        settings.queue == other.settings.queue
            && settings.routes != other.settings.routes
            && !other.cx.lifecycle.is_closing()
            && is_same_process_and_broker(settings, &other.settings)
    };
    if settings.routes.is_empty() || !running.iter().any(competes) {
        return Ok(());
    }
    let why = "this process already consumes the queue with a different router, so each would get \
               only a part of the events; give each router its own queue, or put all handlers in \
               one router";
    Err(consumer_error(&settings.queue, ErrorKind::Config, "start", why))
}

fn is_same_process_and_broker(one: &Settings, other: &Settings) -> bool {
    // Each client of a memory broker stands for a process, so that a test can run two releases.
    if one.client.memory_broker().is_some() {
        return Arc::ptr_eq(&one.client.0, &other.client.0);
    }
    virtual_host(one).is_some_and(|own| Some(own) == virtual_host(other))
}

/// The broker's URL without its user.
fn virtual_host(settings: &Settings) -> Option<String> {
    let address = settings.client.consuming().address()?;
    Some(address.split_once('@').map_or(&*address, |(_, rest)| rest).to_owned())
}
