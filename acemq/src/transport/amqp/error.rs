//! Maps AMQP reply codes and handshake failures to errors.

mod tls;

use std::{io, time::Duration};

pub(super) use self::tls::of_tls;
use super::address::Address;
use crate::{
    error::{Conflict, Error, ErrorKind, Result},
    security::{Tls, line_break_advice},
    transport::{ExchangeSpec, QueueSpec},
};

/// With the client properties, a longer password may not fit the first frame of 4,096 bytes.
const LONG_PASSWORD: usize = 3_500;

/// Why the AMQP handshake failed.
#[derive(Debug)]
pub(super) enum HandshakeError {
    Closed {
        code: u16,
        text: String,
    },
    /// The broker offers only these other SASL mechanisms.
    Mechanisms(String),
    Challenged,
    ExpectsTls,
    NotAmqp,
    Io(io::Error),
}

/// Whether a 404 is about a queue that exists. Reply texts are cut at 255 bytes, so they are
/// matched by their start where that is distinctive.
fn is_queue_unavailable(text: &str) -> bool {
    let starts = ["NOT_FOUND - home node", "NOT_FOUND - failed to perform operation on"];
    let ends = ["is down or inaccessible", "stopped by supervisor", "and failed to restart"];
    starts.iter().any(|start| text.starts_with(start)) || ends.iter().any(|end| text.ends_with(end))
}

/// Classifies a `channel.close` from the broker.
pub(super) fn of_reply(action: &str, code: u16, text: &str) -> Error {
    let kind = match code {
        311 => ErrorKind::TooLarge,
        403 | 405 => ErrorKind::Refused,
        404 if is_queue_unavailable(text) => {
            let message =
                format!("cannot {action}: {text}; it exists but is unavailable, retry later");
            return Error::new(ErrorKind::Lost, message).with_queue_down();
        }
        404 => {
            return Error::new(
                ErrorKind::NotFound,
                format!("cannot {action}: {text}; declare it first"),
            );
        }
        406 => return of_precondition(action, text),
        540 => ErrorKind::Unsupported,
        _ => return lost(action, text),
    };
    Error::new(kind, format!("cannot {action}: {text}"))
}

/// Classifies a 406: a conflicting declaration or an invalid request.
fn of_precondition(action: &str, text: &str) -> Error {
    let message = format!("cannot {action}: {text}");
    match conflict(text) {
        Some(conflict) => {
            let message = format!("{message}; match the existing declaration, or delete it first");
            Error::new(ErrorKind::Conflict, message).with_conflict(conflict)
        }
        None if text.contains("invalid arg 'x-priority'") && text.contains("stream") => Error::new(
            ErrorKind::Config,
            format!("{message}; it is a stream, so use a stream consumer"),
        ),
        None if text.contains("invalid arg 'x-stream-offset'") => Error::new(
            ErrorKind::Config,
            format!("{message}; it is not a stream, so use an ordinary consumer"),
        ),
        None if text.contains("larger than") => Error::new(ErrorKind::TooLarge, message),
        None if text.contains("limit") && text.contains("is reached") => Error::new(
            ErrorKind::LimitReached,
            format!("{message}; delete unused objects or raise the limit"),
        ),
        None if text.contains("user_id property") => Error::new(ErrorKind::Refused, message),
        None => Error::new(ErrorKind::Config, message),
    }
}

/// Whether the broker has refused this argument, which it says only in the reply text.
pub(super) fn refuses_argument(error: &Error, argument: &str) -> bool {
    error.to_string().contains(&format!("PRECONDITION_FAILED - invalid arg '{argument}'"))
}

/// Explains a missing plugin. RabbitMQ 3 closes the connection, so the declarations of other
/// types can fail with the same text.
pub(super) fn of_exchange_declare(spec: &ExchangeSpec, error: Error) -> Error {
    let kind = spec.kind.as_str();
    if !error.to_string().contains(&format!(" exchange type '{kind}'")) {
        return error;
    }
    let text = format!(
        "cannot declare exchange {:?}: the broker has no exchange type {kind:?}; check the \
         spelling, and enable its plugin with `rabbitmq-plugins enable`",
        spec.name
    );
    Error::new(ErrorKind::Unsupported, text)
}

/// Explains the refusal of a transient queue. RabbitMQ closes the connection, so the declarations of
/// other queues can fail with the same text.
pub(super) fn of_queue_declare(spec: &QueueSpec, error: Error) -> Error {
    if spec.durable || spec.exclusive || !error.to_string().contains("`transient_nonexcl_queues`") {
        return error;
    }
    let text = format!(
        "cannot declare queue {:?}: the broker permits no transient queues, which is the default \
         from RabbitMQ 4.3; remove `transient()`, or set \
         `deprecated_features.permit.transient_nonexcl_queues = true` on every node",
        spec.name
    );
    Error::new(ErrorKind::Unsupported, text)
}

/// Reads `inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received '20000' but
/// current is '10000'`, of which RabbitMQ writes variants: values without quotes, and `none of
/// type …` or `the value '…' of type '…'` around them.
pub(super) fn conflict(text: &str) -> Option<Conflict> {
    let rest = text.split_once("inequivalent arg '")?.1;
    let (argument, rest) = rest.split_once('\'')?;
    // Search from the end, because the queue and virtual host names can contain anything.
    let (before, existing) = rest.rsplit_once(" but current is ")?;
    let declared = before.rsplit_once("received ")?.1;
    Some(Conflict::new(argument, value(declared), value(existing)))
}

/// The value in `'10000'`, `the value '10000' of type 'signedint'`, `none` or `true`.
fn value(text: &str) -> &str {
    let text = text.trim();
    let text = text.trim_prefix("the value ");
    match text.strip_prefix('\'') {
        Some(quoted) => match quoted.split_once("' of type") {
            Some((value, _)) => value,
            None => quoted.trim_suffix('\''),
        },
        None => text,
    }
}

pub(super) fn of_handshake(address: &Address, tls: Option<&Tls>, error: HandshakeError) -> Error {
    let failed = |kind, why: &str| Error::new(kind, format!("cannot connect to {address}: {why}"));
    let check = match address.is_external {
        true => {
            "check that rabbitmq_auth_mechanism_ssl is enabled, auth_mechanisms includes EXTERNAL, and the certificate names a user"
        }
        false => match line_break_advice(&address.password) {
            Some(advice) => advice,
            None if address.password.contains(':') => {
                "check the user and the password; if a file holds both, remove the user from the URL"
            }
            None => "check the user and the password",
        },
    };
    match error {
        HandshakeError::Closed { code, text } => {
            let (kind, why) = of_refusal(code, text, &address.vhost, check);
            failed(kind, &why)
        }
        HandshakeError::Mechanisms(offered) => {
            let why = format!("the broker only offers the mechanisms {offered:?}; {check}");
            failed(ErrorKind::Authentication, &why)
        }
        HandshakeError::Challenged => {
            let why = "the broker sent a SASL challenge; only PLAIN and EXTERNAL are supported";
            failed(ErrorKind::Authentication, why)
        }
        HandshakeError::ExpectsTls => {
            failed(ErrorKind::Tls, "the port expects TLS; use amqps:// or the plain AMQP port")
        }
        HandshakeError::NotAmqp => failed(ErrorKind::Connect, "the peer does not speak AMQP 0-9-1"),
        HandshakeError::Io(cause) => {
            let hint = match tls {
                // In TLS 1.3 a client certificate is rejected after the TLS handshake.
                Some(tls) if tls::is_of_tls(&cause) => {
                    return of_tls(&address.to_string(), tls.name_for(&address.host), &cause);
                }
                _ if address.password.len() > LONG_PASSWORD => {
                    let why = format!(
                        "the peer closed the connection during the handshake; the password or token has {} bytes, which may exceed the broker's initial_frame_max (8192 by default, 4096 in older versions); raise that, or use a smaller token",
                        address.password.len()
                    );
                    return failed(ErrorKind::Connect, &why).with_source(cause);
                }
                _ if address.tuning.frame_max < 8192 => {
                    "RabbitMQ 4.2 also does this if frame_max is below 8192"
                }
                // RabbitMQ 3.10 sometimes rejects a certificate without sending an alert.
                Some(_) => "If it requires a client certificate, provide one that it trusts",
                None => "For a TLS port, use amqps://",
            };
            let why = format!(
                "the peer closed the connection during the handshake; is this RabbitMQ's AMQP port? {hint}"
            );
            failed(ErrorKind::Connect, &why).with_source(cause)
        }
    }
}

/// Classifies a `connection.close` during the handshake.
fn of_refusal(code: u16, text: String, vhost: &str, check: &str) -> (ErrorKind, String) {
    match code {
        _ if code == 403 || text.contains("authentication mechanism") => {
            (ErrorKind::Authentication, format!("{text}; {check}"))
        }
        530 if text.contains("not found") => {
            (ErrorKind::NotFound, format!("the virtual host {vhost:?} does not exist: {text}"))
        }
        530 if says_limit(&text) => {
            let remedy = "close unused connections or raise the limit (each client uses two)";
            (ErrorKind::LimitReached, format!("{text}; {remedy}"))
        }
        530 if text.contains("negotiated frame_max") => {
            (ErrorKind::Config, format!("{text}; change it in the URL or on the broker"))
        }
        530 => (ErrorKind::Refused, format!("no access to the virtual host {vhost:?}: {text}")),
        _ => (ErrorKind::Connect, text),
    }
}

/// Whether a 530 reports a limit, as opposed to a name that contains the word.
fn says_limit(text: &str) -> bool {
    text.contains("limit") && (text.contains("is reached") || text.contains("cannot be queried"))
}

/// Describes why the broker closed a channel.
pub(super) fn of_close(code: u16, text: &str) -> String {
    let advice = match is_ack_timeout(text) {
        true => {
            "; a message was not settled within the broker's consumer_timeout: set handler_timeout, or lower the prefetch if messages wait that long for a handler"
        }
        false => "",
    };
    format!("{text} ({code}){advice}")
}

/// Whether a `channel.close` reports the broker's `consumer_timeout`.
pub(super) fn is_ack_timeout(text: &str) -> bool {
    // RabbitMQ changed the wording after 3.8.
    let wordings = ["consumer ack timed out", "delivery acknowledgement on channel"];
    wordings.iter().any(|words| text.contains(words))
}

/// The `consumer_timeout` that such a text states. RabbitMQ 4.3 may write `-1 ms`.
pub(super) fn stated_ack_timeout(text: &str) -> Option<Duration> {
    let (_, rest) = text.split_once("Timeout value used: ")?;
    rest.split_once(" ms")?.0.parse().ok().map(Duration::from_millis)
}

/// Reads the limit in `message size 600000 is larger than configured max size 524288`.
pub(super) fn stated_max_message_size(text: &str) -> Option<usize> {
    let rest = text.strip_prefix("PRECONDITION_FAILED - message size ")?;
    rest.rsplit_once("max size ")?.1.parse().ok()
}

/// Whether a `connection.close` reports a limit on channels.
pub(super) fn is_channel_limit(text: &str) -> bool {
    text.starts_with("NOT_ALLOWED - number of channels opened")
}

/// Refuses the empty queue name, which AMQP replaces by the last queue declared on the channel.
pub(super) fn require_queue_name(action: &str, queue: &str) -> Result<()> {
    match queue {
        "" => Err(Error::new(
            ErrorKind::NotFound,
            format!("cannot {action}: the queue name is empty"),
        )),
        _ => Ok(()),
    }
}

pub(super) fn lost(action: &str, reason: &str) -> Error {
    let kind = if is_channel_limit(reason) { ErrorKind::LimitReached } else { ErrorKind::Lost };
    Error::new(kind, format!("cannot {action}: the connection was lost: {reason}"))
}

/// No channel number became free in time.
pub(super) fn no_channel(action: &str, after: Duration) -> Error {
    Error::new(
        ErrorKind::LimitReached,
        format!(
            "cannot {action}: no channel became free within {after:?}, so the request was not sent; reduce concurrency, or raise channel_max on the broker and in the URL"
        ),
    )
}

pub(super) fn timed_out(action: &str, after: Duration) -> Error {
    Error::new(ErrorKind::Timeout, format!("cannot {action}: no answer within {after:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (String, String, String) {
        let Conflict { argument, declared, existing } = conflict(text).unwrap();
        (argument, declared, existing)
    }

    #[test]
    fn conflict_parses_argument_and_both_values() {
        for (text, expected) in [
            (
                "PRECONDITION_FAILED - inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received '20000' but current is '10000'",
                ("x-message-ttl", "20000", "10000"),
            ),
            (
                "PRECONDITION_FAILED - inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received none but current is the value '10000' of type 'signedint'",
                ("x-message-ttl", "none", "10000"),
            ),
            (
                "PRECONDITION_FAILED - inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received the value '20000' of type 'signedint' but current is none",
                ("x-message-ttl", "20000", "none"),
            ),
            (
                "PRECONDITION_FAILED - inequivalent arg 'durable' for queue 'q' in vhost '/': received 'false' but current is 'true'",
                ("durable", "false", "true"),
            ),
            (
                "PRECONDITION_FAILED - inequivalent arg 'type' for exchange 'x' in vhost '/': received 'topic' but current is 'direct'",
                ("type", "topic", "direct"),
            ),
            (
                "PRECONDITION_FAILED - inequivalent arg 'durable' for queue 'it's received 'x' but current is 'y'' in vhost '/': received 'false' but current is 'true'",
                ("durable", "false", "true"),
            ),
        ] {
            let (argument, declared, existing) = parsed(text);
            assert_eq!((&*argument, &*declared, &*existing), expected, "{text}");
        }
    }

    #[test]
    fn vhost_named_limit_is_not_limit_error() {
        let reached = "NOT_ALLOWED - access to vhost '/' refused for user 'ada': connection limit (1) is reached";
        assert!(says_limit(reached));
        let named = "NOT_ALLOWED - access to vhost 'rate-limits' refused for user 'ada'";
        assert!(!says_limit(named));
    }

    #[test]
    fn channel_limit_of_node_or_user_is_limit_reached() {
        for limit in [
            "on node 'rabbit@a' has reached the maximum allowed limit of (500)",
            "for user 'rabbit@a' has reached the maximum allowed user limit of (14)",
        ] {
            let reason = format!("NOT_ALLOWED - number of channels opened {limit} (530)");
            assert_eq!(lost("consume", &reason).kind(), ErrorKind::LimitReached);
        }
    }

    #[test]
    fn other_precondition_failure_is_not_conflict() {
        assert_eq!(conflict("PRECONDITION_FAILED - invalid arg 'x-max-length'"), None);
    }
}
