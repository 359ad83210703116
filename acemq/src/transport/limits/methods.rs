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

/// Bytes for the class and method ids, flags, a consumer tag and the library's own arguments.
const METHOD_OVERHEAD: usize = 128;

const MAX_NAME_IN_ERROR: usize = 300;

pub(in super::super) fn check_exchange(spec: &ExchangeSpec, limits: Limits) -> Result<()> {
    let ExchangeSpec { name, kind, arguments, .. } = spec;
    let names = [("name", &**name), ("type", kind.as_str())];
    check(|| format!("declare exchange {:?}", truncate(name)), &names, arguments, limits)
        .map_err(|error| error.with_exchange(name))
}

pub(in super::super) fn check_queue(spec: &QueueSpec, limits: Limits) -> Result<()> {
    let QueueSpec { name, arguments, .. } = spec;
    check(|| format!("declare queue {:?}", truncate(name)), &[("name", name)], arguments, limits)
        .map_err(|error| error.with_queue(name))
}

/// `verb` is `bind` or `unbind`.
pub(in super::super) fn check_binding(
    verb: &str,
    spec: &BindingSpec,
    limits: Limits,
) -> Result<()> {
    let BindingSpec { target, exchange, routing_key, arguments } = spec;
    let kind = target.kind();
    let name = target.name();
    let names = [(kind, name), ("exchange", exchange), ("routing key", routing_key)];
    let action =
        || format!("{verb} {kind} {:?} and exchange {:?}", truncate(name), truncate(exchange));
    check(action, &names, arguments, limits).map_err(|error| spec.annotate(error))
}

pub(in super::super) fn check_subscription(
    subscription: &Subscription,
    limits: Limits,
) -> Result<()> {
    let Subscription { queue, arguments, .. } = subscription;
    check(
        || format!("consume from queue {:?}", truncate(queue)),
        &[("name", queue)],
        arguments,
        limits,
    )
    .map_err(|error| error.with_queue(queue))
}

/// `verb` names the operation, such as `inspect`.
pub(crate) fn check_queue_name(verb: &str, name: &str) -> Result<()> {
    check_name(&format!("{verb} queue"), name).map_err(|error| error.with_queue(name))
}

/// `verb` names the operation, such as `delete`.
pub(crate) fn check_exchange_name(verb: &str, name: &str) -> Result<()> {
    check_name(&format!("{verb} exchange"), name).map_err(|error| error.with_exchange(name))
}

fn check_name(verb: &str, name: &str) -> Result<()> {
    check_short("name", name)
        .map_err(|why| too_large(&format!("{verb} {:?}", truncate(name)), &why))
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
        let length = FRAME_OVERHEAD + METHOD_OVERHEAD + names + encoded_len(arguments);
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

fn truncate(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_IN_ERROR)]
}

fn too_large(action: &str, why: &str) -> Error {
    Error::new(ErrorKind::TooLarge, format!("cannot {action}: {why}"))
}
