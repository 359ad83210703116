//! Errors in the kit's terms.

use std::fmt::Display;

use acemq::ErrorKind;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Failure {
    /// The only field that the runner matches.
    kind: &'static str,
    message: String,
    r#type: String,
}

impl Failure {
    pub(crate) fn unsupported(why: impl Display) -> Self {
        Self { kind: "unsupported", ..Self::other(why) }
    }

    pub(crate) fn other(why: impl Display) -> Self {
        Self { kind: "other", message: why.to_string(), r#type: "Driver".to_owned() }
    }

    /// The kit has the kind `timeout` only for requests.
    pub(crate) fn of_request(error: acemq::Error) -> Self {
        match error.kind() {
            ErrorKind::Timeout => Self { kind: "timeout", ..error.into() },
            _ => error.into(),
        }
    }
}

impl From<acemq::Error> for Failure {
    fn from(error: acemq::Error) -> Self {
        let kind = match error.kind() {
            ErrorKind::Decode => "decode",
            ErrorKind::Unroutable => "unroutable",
            ErrorKind::Responder => "responder",
            ErrorKind::Rejected => "nacked",
            ErrorKind::Blocked if !error.may_have_been_published() => "paused",
            _ => "other",
        };
        Self { kind, message: error.to_string(), r#type: format!("{:?}", error.kind()) }
    }
}
