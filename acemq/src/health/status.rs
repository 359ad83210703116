//! Health report types.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use crate::runtime::ComponentKind;

/// A health status, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum HealthStatus {
    /// Working. Includes a connection blocked by a broker alarm.
    Up,
    /// Partly working or delayed, without data loss. Examples are a consumer waiting for its store,
    /// a halted partition and a lagging relay.
    Degraded,
    /// Not working.
    Down,
}

impl HealthStatus {
    /// `up`, `degraded` or `down`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Degraded => "degraded",
            Self::Down => "down",
        }
    }
}

impl fmt::Display for HealthStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A health report, returned by [`Client::health`](crate::Client::health).
///
/// `Display` prints one line: the status, then each component that has a detail.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The worst component status.
    pub status: HealthStatus,
    /// The two connections, then the components the client started, then the application checks.
    pub components: Vec<HealthComponent>,
    /// When the check ran.
    pub checked_at: SystemTime,
}

/// The health of one component.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthComponent {
    /// The component type.
    pub kind: ComponentKind,
    /// The name of the connection (such as `acemq (publishing)`), queue, stream, reply queue,
    /// relay, saga or check.
    pub name: String,
    /// The component's status.
    pub status: HealthStatus,
    /// An explanation. Always present unless the status is up.
    pub detail: Option<String>,
    /// The round-trip time to the broker, for a probed connection.
    pub round_trip: Option<Duration>,
}

impl HealthComponent {
    pub(super) fn new(kind: ComponentKind, name: impl Into<String>, status: HealthStatus) -> Self {
        Self { kind, name: name.into(), status, detail: None, round_trip: None }
    }

    pub(super) fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }
}

impl fmt::Display for HealthComponent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} \"{}\" is {}", self.kind.as_str(), self.name, self.status)?;
        match &self.detail {
            Some(detail) => write!(f, ": {detail}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.status)?;
        let remarkable = |component: &&HealthComponent| component.detail.is_some();
        for component in self.components.iter().filter(remarkable) {
            write!(f, "; {component}")?;
        }
        Ok(())
    }
}
