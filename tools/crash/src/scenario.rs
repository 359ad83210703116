//! The fault scenarios.

use clap::ValueEnum;

use crate::role::Role;

/// The faults to inject into a system of two writers, three relays and two consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// Injects no fault.
    None,
    /// Kills writers. No partial transaction may be visible.
    Writers,
    /// Kills relays, several at once. Every committed record must be published.
    Relays,
    /// Kills consumers. Every order must have its effect.
    Consumers,
    /// Kills relays and consumers, while the writers run at full speed.
    Failovers,
    /// Kills and stops the broker. Needs `--broker own` or `own4`.
    Broker,
    /// Kills and stops the database. Needs `--database own`.
    Database,
    /// All of these at once. Only private servers are interrupted.
    Everything,
}

impl Scenario {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The roles whose processes are killed.
    pub(crate) fn victims(self) -> &'static [Role] {
        match self {
            Self::Writers => &[Role::Writer],
            Self::Relays => &[Role::Relay],
            Self::Consumers => &[Role::Consumer],
            Self::Failovers => &[Role::Relay, Role::Consumer],
            Self::None | Self::Broker | Self::Database => &[],
            Self::Everything => &Role::CORE,
        }
    }

    pub(crate) fn restarts_broker(self) -> bool {
        matches!(self, Self::Broker | Self::Everything)
    }

    pub(crate) fn restarts_database(self) -> bool {
        matches!(self, Self::Database | Self::Everything)
    }
}
