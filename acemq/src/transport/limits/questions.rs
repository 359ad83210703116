//! Size checks for topology and consume methods.
//!
//! A name over 255 bytes cannot be encoded, and arguments that exceed one frame close the
//! connection.

use super::{FRAME_OVERHEAD, check_names, check_short};
use crate::{
    envelope::{Headers, encoded_len},
    error::{Error, ErrorKind, Result},
    transport::{BindingSpec, ExchangeSpec, Limits, QueueSpec, Subscription},
};

/// What of a method is neither a name that was given nor an argument that was: class and number,
/// flags, a consumer's tag, an argument of our own.
const ROOM: usize = 128;

/// How much of a name stands in an error about its length.
const SHOWN: usize = 300;

pub(in super::super) fn check_exchange(spec: &ExchangeSpec, limits: Limits) -> Result<()> {
    let ExchangeSpec { name, arguments, .. } = spec;
    check(|| format!("declare exchange {:?}", shown(name)), &[("name", name)], arguments, limits)
        .map_err(|error| error.with_exchange(name))
}

pub(in super::super) fn check_queue(spec: &QueueSpec, limits: Limits) -> Result<()> {
    let QueueSpec { name, arguments, .. } = spec;
    check(|| format!("declare queue {:?}", shown(name)), &[("name", name)], arguments, limits)
        .map_err(|error| error.with_queue(name))
}

/// `doing` is `bind` or `unbind`.
pub(in super::super) fn check_binding(
    doing: &str,
    spec: &BindingSpec,
    limits: Limits,
) -> Result<()> {
    let BindingSpec { target, exchange, routing_key, arguments } = spec;
    let (kind, name) = (target.kind(), target.name());
    let names = [(kind, name), ("exchange", exchange), ("routing key", routing_key)];
    let action = || format!("{doing} {kind} {:?} and exchange {:?}", shown(name), shown(exchange));
    check(action, &names, arguments, limits).map_err(|error| spec.annotate(error))
}

pub(in super::super) fn check_subscription(
    subscription: &Subscription,
    limits: Limits,
) -> Result<()> {
    let Subscription { queue, arguments, .. } = subscription;
    check(
        || format!("consume from queue {:?}", shown(queue)),
        &[("name", queue)],
        arguments,
        limits,
    )
    .map_err(|error| error.with_queue(queue))
}

/// `doing` says what is done to a queue of this name, such as `inspect`.
pub(crate) fn check_queue_name(doing: &str, name: &str) -> Result<()> {
    check_name(&format!("{doing} queue"), name).map_err(|error| error.with_queue(name))
}

/// `doing` says what is done to an exchange of this name, such as `delete`.
pub(crate) fn check_exchange_name(doing: &str, name: &str) -> Result<()> {
    check_name(&format!("{doing} exchange"), name).map_err(|error| error.with_exchange(name))
}

fn check_name(doing: &str, name: &str) -> Result<()> {
    check_short("name", name).map_err(|why| too_large(&format!("{doing} {:?}", shown(name)), &why))
}

fn check(
    action: impl Fn() -> String,
    names: &[(&str, &str)],
    arguments: &Headers,
    limits: Limits,
) -> Result<()> {
    let fits = || {
        names.iter().try_for_each(|(field, name)| check_short(field, name))?;
        check_names(arguments)?;
        let names: usize = names.iter().map(|(_, name)| 1 + name.len()).sum();
        let length = FRAME_OVERHEAD + ROOM + names + encoded_len(arguments);
        match length > limits.frame_max {
            true => Err(format!(
                "its names and arguments take up to {length} bytes, but a frame holds {}",
                limits.frame_max
            )),
            false => Ok(()),
        }
    };
    fits().map_err(|why: String| too_large(&action(), &why))
}

fn shown(name: &str) -> &str {
    &name[..name.floor_char_boundary(SHOWN)]
}

fn too_large(action: &str, why: &str) -> Error {
    Error::new(ErrorKind::TooLarge, format!("{action}: {why}"))
}
