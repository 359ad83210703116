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
    /// Scales from one ordered consumer to three, then to two.
    Scaling,
    /// Restarts ordered consumers 25 times while one entity's events fail.
    FailingKey,
    /// Makes every ordered handler fail for ten seconds.
    Outage,
    /// Kills each node of a private three-node cluster in an ordered run. Needs root.
    Nodes,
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
            Self::Scaling | Self::FailingKey | Self::Outage | Self::Nodes => &[],
            Self::Everything => &Role::CORE,
        }
    }

    /// Whether it follows a script instead of injecting random faults.
    pub(crate) fn is_drill(self) -> bool {
        matches!(self, Self::Scaling | Self::FailingKey | Self::Outage | Self::Nodes)
    }

    pub(crate) fn restarts_broker(self) -> bool {
        matches!(self, Self::Broker | Self::Everything)
    }

    pub(crate) fn restarts_database(self) -> bool {
        matches!(self, Self::Database | Self::Everything)
    }
}
