//! Asking the broker whether a connection is alive.

use std::time::Duration;

use tokio::time::Instant;

use super::{Client, ConnectionState, keeper::LinkKeeper};
use crate::{error::ErrorKind, transport::stall::timeout};

/// What a probe of one connection has found.
#[derive(Debug)]
pub(crate) enum Probed {
    /// The broker has answered, after so long.
    Answered(Duration),
    /// The broker has paused publishing for this reason. It reads nothing of the connection, and was
    /// not asked.
    Blocked(String),
    /// The connection is there, and had no channel left to ask on: the reason.
    Unasked(String),
    Failed(String),
}

impl Client {
    /// Asks the broker on each of the two connections, by their names, within `bound`. A connection
    /// that was never made is made for it.
    pub(crate) async fn probe(&self, bound: Duration) -> [(String, Probed); 2] {
        let named = |keeper: &LinkKeeper| keeper.name().to_owned();
        let (publishing, consuming) = (&self.0.publishing, &self.0.consuming);
        let (published, consumed) = tokio::join!(ask(publishing, bound), ask(consuming, bound));
        [(named(publishing), published), (named(consuming), consumed)]
    }

    /// Whether both connections are there. Those that were never made are begun, where this is called
    /// inside a tokio runtime.
    pub(crate) fn is_connected(&self) -> bool {
        let connected = |keeper: &LinkKeeper| match keeper.watch().current() {
            ConnectionState::Connected | ConnectionState::Blocked(_) => true,
            ConnectionState::Idle => {
                if tokio::runtime::Handle::try_current().is_ok() {
                    keeper.begin();
                }
                false
            }
            _ => false,
        };
        // Both, so that both are begun.
        [&self.0.publishing, &self.0.consuming].map(connected).iter().all(|connected| *connected)
    }

    /// Whether a connection is not looked after any more, though nobody has closed it.
    pub(crate) fn has_lost_a_keeper(&self) -> bool {
        self.0.publishing.has_ended() || self.0.consuming.has_ended()
    }
}

async fn ask(keeper: &LinkKeeper, bound: Duration) -> Probed {
    match timeout(bound, asked(keeper)).await {
        Ok(probed) => probed,
        Err(_) => Probed::Failed(match keeper.watch().current() {
            ConnectionState::Idle => format!("connecting timed out after {bound:?}"),
            _ => format!("the broker did not answer within {bound:?}"),
        }),
    }
}

async fn asked(keeper: &LinkKeeper) -> Probed {
    let mut states = keeper.watch();
    keeper.begin();
    states.wait_for(|state| *state != ConnectionState::Idle).await;
    let state = states.current();
    let Some(link) = keeper.current().filter(|_| state == ConnectionState::Connected) else {
        return told(state);
    };
    let began = Instant::now();
    tokio::select! {
        biased;
        () = states.wait_for(|state| *state != ConnectionState::Connected) => {
            told(states.current())
        }
        answer = link.ping() => match answer {
            Ok(()) => Probed::Answered(began.elapsed()),
            Err(error) if error.kind() == ErrorKind::LimitReached => {
                Probed::Unasked(error.to_string())
            }
            Err(error) => Probed::Failed(error.to_string()),
        },
    }
}

/// What a connection's state tells of it without a question.
fn told(state: ConnectionState) -> Probed {
    match state {
        ConnectionState::Blocked(reason) => Probed::Blocked(reason),
        ConnectionState::Lost(reason) => Probed::Failed(format!("not connected: {reason}")),
        ConnectionState::Recovering { attempt, reason } => {
            Probed::Failed(format!("not connected: {reason}; attempt {attempt} is next"))
        }
        ConnectionState::Closed => Probed::Failed("closed".to_owned()),
        // Between the link's end and the word of it.
        _ => Probed::Failed("not connected".to_owned()),
    }
}
