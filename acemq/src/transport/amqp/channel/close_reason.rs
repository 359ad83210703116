//! Why a channel closed.

use crate::{error::Error, transport::amqp::error};

#[derive(Clone, Debug)]
pub(super) enum CloseReason {
    Closed,
    ClosedByBroker { code: u16, text: String },
    Link(String),
}

impl CloseReason {
    pub(super) fn reason(&self) -> String {
        match self {
            Self::Closed => "the channel was closed".to_owned(),
            Self::ClosedByBroker { code, text } => error::of_close(*code, text),
            Self::Link(reason) => reason.clone(),
        }
    }

    pub(super) fn error(&self, action: &str) -> Error {
        match self {
            Self::ClosedByBroker { code, text } => error::of_reply(action, *code, text),
            Self::Closed | Self::Link(_) => error::lost(action, &self.reason()),
        }
    }
}
