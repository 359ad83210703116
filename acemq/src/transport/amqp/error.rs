//! What went wrong, from lapin's terms to ours.

mod tls;

use std::sync::Arc;

use lapin::ErrorKind as Lapin;

pub(super) use self::tls::{is_of_tls, of_tls};
use super::address::Address;
use crate::error::{Conflict, Error, ErrorKind};

/// How RabbitMQ's "not found" ends for a queue that exists: its node was killed, or shut down.
const QUEUE_IS_DOWN: [&str; 2] = ["is down or inaccessible", "process is stopped by supervisor"];

/// What the broker said when it closed a channel or the connection.
pub(super) struct Reply<'a> {
    pub(super) code: u16,
    pub(super) text: &'a str,
}

impl<'a> Reply<'a> {
    pub(super) fn of(error: &'a lapin::Error) -> Option<Self> {
        match error.kind() {
            Lapin::ProtocolError(error) => {
                Some(Self { code: error.get_id(), text: error.get_message().as_str() })
            }
            _ => None,
        }
    }
}

/// What the broker's closing of a channel says about what was done on it.
pub(super) fn of_reply(action: &str, code: u16, text: &str) -> Error {
    let kind = match code {
        311 => ErrorKind::TooLarge,
        403 | 405 => ErrorKind::Refused,
        404 if QUEUE_IS_DOWN.iter().any(|ending| text.ends_with(ending)) => {
            let message = format!("{action}: {text}; it exists but is unavailable, retry later");
            return Error::new(ErrorKind::Lost, message).with_queue_down();
        }
        404 => {
            return Error::new(ErrorKind::NotFound, format!("{action}: {text}; declare it first"));
        }
        406 => return of_precondition(action, text),
        540 => ErrorKind::Unsupported,
        _ => return lost(action, text),
    };
    Error::new(kind, format!("{action}: {text}"))
}

/// A 406 says that something exists with other properties, or that the request cannot be met.
fn of_precondition(action: &str, text: &str) -> Error {
    let message = format!("{action}: {text}");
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

/// Reads `inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received '20000' but
/// current is '10000'`, of which RabbitMQ writes variants: values without quotes, and `none of
/// type …` or `the value '…' of type '…'` around them.
pub(super) fn conflict(text: &str) -> Option<Conflict> {
    let rest = text.split_once("inequivalent arg '")?.1;
    let (argument, rest) = rest.split_once('\'')?;
    // The names of queues and virtual hosts come first and may hold anything, so from the end.
    let (before, existing) = rest.rsplit_once(" but current is ")?;
    let declared = before.rsplit_once("received ")?.1;
    Some(Conflict::new(argument, value(declared), value(existing)))
}

/// The value in `'10000'`, `the value '10000' of type 'signedint'`, `none` or `true`.
fn value(text: &str) -> &str {
    let text = text.trim();
    let text = text.strip_prefix("the value ").unwrap_or(text);
    match text.strip_prefix('\'') {
        Some(quoted) => match quoted.split_once("' of type") {
            Some((value, _)) => value,
            None => quoted.strip_suffix('\'').unwrap_or(quoted),
        },
        None => text,
    }
}

/// An error of logging in.
pub(super) fn of_dial(address: &Address, error: lapin::Error) -> Error {
    let vhost = &address.uri.vhost;
    let check = match address.is_external() {
        true => {
            "check that rabbitmq_auth_mechanism_ssl is enabled, auth_mechanisms includes EXTERNAL, and the certificate names a user"
        }
        false => "check the user and the password",
    };
    let (kind, why) = match Reply::of(&error) {
        Some(Reply { code: 403, text }) => {
            (ErrorKind::Authentication, format!("{text}; {check}"))
        }
        Some(Reply { text, .. }) if text.contains("authentication mechanism") => {
            (ErrorKind::Authentication, format!("{text}; {check}"))
        }
        Some(Reply { code: 530, text }) if text.contains("not found") => {
            (ErrorKind::NotFound, format!("the virtual host {vhost:?} does not exist: {text}"))
        }
        Some(Reply { code: 530, text }) if says_limit(text) => {
            let remedy = "close unused connections or raise the limit (each client uses two)";
            (ErrorKind::LimitReached, format!("{text}; {remedy}"))
        }
        Some(Reply { code: 530, text }) if text.contains("negotiated frame_max") => {
            (ErrorKind::Config, format!("{text}; change it in the URL or on the broker"))
        }
        Some(Reply { code: 530, text }) => {
            (ErrorKind::Refused, format!("no access to the virtual host {vhost:?}: {text}"))
        }
        Some(Reply { text, .. }) => (ErrorKind::Connect, text.to_owned()),
        None => match error.kind() {
            Lapin::ParsingError(_) | Lapin::InvalidProtocolVersion(_) => {
                (ErrorKind::Connect, "the peer does not speak AMQP 0-9-1".to_owned())
            }
            Lapin::AuthProviderError(why) => (ErrorKind::Authentication, why.clone()),
            // Erlang does not always send the alert that tells of a client certificate before it
            // closes the socket (seen with RabbitMQ 3.10 and TLS 1.3).
            _ if address.wants_tls() => (
                ErrorKind::Connect,
                "the peer closed the connection during the handshake; is this RabbitMQ's AMQP port? If it requires a client certificate, provide one that it trusts"
                    .to_owned(),
            ),
            _ => (
                ErrorKind::Connect,
                "the peer closed the connection during the handshake; is this RabbitMQ's AMQP port? For a TLS port, use amqps://"
                    .to_owned(),
            ),
        },
    };
    let is_said = Reply::of(&error).is_some();
    let failed = Error::new(kind, format!("connect to {address}: {why}"));
    match error.kind() {
        Lapin::AuthProviderError(_) => failed.with_quoted_source(error),
        // Around this one lapin says the same again.
        Lapin::IOError(cause) => failed.with_source(Arc::clone(cause)),
        // lapin says it again, and with another word in front once more.
        _ if is_said => failed,
        _ => failed.with_source(error),
    }
}

/// Whether a 530 is about a limit, and not about something that is only called so.
fn says_limit(text: &str) -> bool {
    text.contains("limit") && (text.contains("is reached") || text.contains("cannot be queried"))
}

/// The error of a plain connection to a peer that speaks TLS.
pub(super) fn not_plain(peer: &str, error: lapin::Error) -> Error {
    Error::new(
        ErrorKind::Tls,
        format!("connect to {peer}: the port expects TLS; use amqps:// or the plain AMQP port"),
    )
    .with_source(error)
}

/// Why the broker closed a channel, for people.
pub(super) fn of_close(code: u16, text: &str) -> String {
    // What RabbitMQ says has changed: the first until 3.8, the second since.
    let times_out = ["consumer ack timed out", "delivery acknowledgement on channel"];
    let advice = match times_out.iter().any(|words| text.contains(words)) {
        true => {
            "; a message was not settled within the broker's consumer_timeout: set handler_timeout, or lower the prefetch if messages wait that long for a handler"
        }
        false => "",
    };
    format!("{text} ({code}){advice}")
}

pub(super) fn lost(action: &str, reason: &str) -> Error {
    Error::new(ErrorKind::Lost, format!("{action}: the connection was lost: {reason}"))
}

/// All channels were in use, and none came back in time.
pub(super) fn no_channel(action: &str, after: std::time::Duration) -> Error {
    Error::new(
        ErrorKind::LimitReached,
        format!(
            "{action}: no channel became free within {after:?}, so the request was not sent; reduce concurrency, or raise channel_max on the broker and in the URL"
        ),
    )
}

pub(super) fn timed_out(action: &str, after: std::time::Duration) -> Error {
    Error::new(ErrorKind::Timeout, format!("{action}: no answer within {after:?}"))
}

/// Why a connection or channel ended, for people.
pub(super) fn reason(error: &lapin::Error) -> String {
    match Reply::of(error) {
        Some(reply) => format!("{} ({})", reply.text, reply.code),
        None => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (String, String, String) {
        let Conflict { argument, declared, existing } = conflict(text).unwrap();
        (argument, declared, existing)
    }

    #[test]
    fn a_conflict_names_the_argument_and_both_values() {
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
    fn a_virtual_host_that_is_called_after_a_limit_is_none() {
        let reached = "NOT_ALLOWED - access to vhost '/' refused for user 'ada': connection limit (1) is reached";
        assert!(says_limit(reached));
        let named = "NOT_ALLOWED - access to vhost 'rate-limits' refused for user 'ada'";
        assert!(!says_limit(named));
    }

    #[test]
    fn another_precondition_is_no_conflict() {
        assert_eq!(conflict("PRECONDITION_FAILED - invalid arg 'x-max-length'"), None);
    }
}
