//! Health probes of the connections.

use std::time::Duration;

use tokio::time::Instant;

use super::{Client, ConnectionState, supervisor::ConnectionSupervisor};
use crate::{
    error::ErrorKind,
    runtime::{ComponentKind, Condition, Report},
    transport::stall::timeout,
};

pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of probing one connection.
#[derive(Debug)]
pub(crate) enum ProbeResult {
    /// The round-trip time.
    Answered(Duration),
    /// Not probed, because the broker does not read from a blocked connection. Holds its reason.
    Blocked(String),
    /// Connected, but no channel was free for the probe.
    NoFreeChannel(String),
    /// Connected, but the client is closing or a part of the topology has not been restored.
    Degraded(String),
    Failed(String),
}

impl Client {
    /// Probes both connections within `bound`, and returns each result with the connection's name.
    /// A lazy client starts connecting.
    pub(crate) async fn probe(&self, bound: Duration) -> [(String, ProbeResult); 2] {
        let named = |supervisor: &ConnectionSupervisor| supervisor.name().to_owned();
        let publishing = &self.0.publishing;
        let consuming = &self.0.consuming;
        let (published, consumed) =
            tokio::join!(self.probe_one(publishing, bound), self.probe_one(consuming, bound));
        [(named(publishing), published), (named(consuming), consumed)]
    }

    /// Probes the connections that are in use. A lazy client does not start connecting.
    pub(super) async fn connection_reports(&self) -> Vec<Report> {
        let reports = tokio::join!(
            self.connection_report(&self.0.publishing),
            self.connection_report(&self.0.consuming)
        );
        reports.0.into_iter().chain(reports.1).collect()
    }

    async fn connection_report(&self, supervisor: &ConnectionSupervisor) -> Option<Report> {
        if supervisor.watch().current() == ConnectionState::Idle {
            return None;
        }
        let condition = match self.probe_one(supervisor, PROBE_TIMEOUT).await {
            ProbeResult::Failed(reason) => Condition::Down(reason),
            ProbeResult::Degraded(reason) => Condition::Degraded(reason),
            _ => Condition::Up(None),
        };
        Some(Report::new(ComponentKind::Connection, supervisor.name(), condition))
    }

    /// Closing components leave the health report, so the connections must show the shutdown.
    async fn probe_one(&self, supervisor: &ConnectionSupervisor, bound: Duration) -> ProbeResult {
        match probe_within(supervisor, bound).await {
            failed @ ProbeResult::Failed(_) => failed,
            _ if self.close_ended_token().is_cancelled() => ProbeResult::Failed(
                "the client's `close` was cancelled; call it again, outside any handler".to_owned(),
            ),
            _ if self.is_closed() => ProbeResult::Degraded("the client is closing".to_owned()),
            probed => probed,
        }
    }

    /// Whether both connections are up. A lazy client starts connecting, if there is a runtime.
    pub(crate) fn is_connected(&self) -> bool {
        let connected = |supervisor: &ConnectionSupervisor| match supervisor.watch().current() {
            ConnectionState::Connected | ConnectionState::Blocked(_) => true,
            ConnectionState::Idle => {
                if tokio::runtime::Handle::try_current().is_ok() {
                    supervisor.start();
                }
                false
            }
            _ => false,
        };
        // No short circuit, so that both start.
        [&self.0.publishing, &self.0.consuming].map(connected) == [true; 2]
            && !self.supervisor_exited()
    }

    /// Whether a connection's task has stopped although the client is open.
    pub(crate) fn supervisor_exited(&self) -> bool {
        self.0.publishing.has_exited() || self.0.consuming.has_exited()
    }
}

async fn probe_within(supervisor: &ConnectionSupervisor, bound: Duration) -> ProbeResult {
    match timeout(bound, probe(supervisor)).await {
        Ok(probed) => probed,
        Err(_) => ProbeResult::Failed(match supervisor.watch().current() {
            ConnectionState::Idle => format!("connecting timed out after {bound:?}"),
            _ => format!("the broker did not answer within {bound:?}"),
        }),
    }
}

async fn probe(supervisor: &ConnectionSupervisor) -> ProbeResult {
    let mut states = supervisor.watch();
    supervisor.start();
    states.wait_for(|state| *state != ConnectionState::Idle).await;
    let state = states.current();
    let Some(link) = supervisor.current().filter(|_| state == ConnectionState::Connected) else {
        return from_state(state);
    };
    let started = Instant::now();
    tokio::select! {
        biased;
        () = states.wait_for(|state| *state != ConnectionState::Connected) => {
            from_state(states.current())
        }
        answer = link.ping() => match answer {
            Ok(()) => match supervisor.topology().missing_reason() {
                None => ProbeResult::Answered(started.elapsed()),
                Some(reason) => ProbeResult::Degraded(format!("restoring the topology: {reason}")),
            },
            Err(error) if error.kind() == ErrorKind::LimitReached => {
                ProbeResult::NoFreeChannel(error.to_string())
            }
            Err(error) => ProbeResult::Failed(error.to_string()),
        },
    }
}

/// The result for a connection that cannot be probed.
fn from_state(state: ConnectionState) -> ProbeResult {
    match state {
        ConnectionState::Blocked(reason) => ProbeResult::Blocked(reason),
        ConnectionState::Lost(reason) => ProbeResult::Failed(format!("not connected: {reason}")),
        ConnectionState::Recovering { attempt, reason } => {
            ProbeResult::Failed(format!("not connected: {reason}; attempt {attempt} is next"))
        }
        ConnectionState::Closed => ProbeResult::Failed("closed".to_owned()),
        // The link has ended, and the state has not changed yet.
        _ => ProbeResult::Failed("not connected".to_owned()),
    }
}
