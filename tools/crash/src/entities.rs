//! The entities of an ordered run, and the SQL that numbers their events.
//!
//! Each entity has a counter row per [`Stage`]. A transaction increments it and stores the value
//! with the order's id. The row stays locked until the commit, so the values are the commit order.

use std::collections::BTreeSet;

use acemq::outbox::RelayOrder;
use clap::ValueEnum;

const COUNT: u32 = 64;
const PREFIX: &str = "entity-";
/// The entity with the most events.
pub(crate) const BUSIEST: &str = "entity-00";
/// Begins the id of an order whose record is a timer.
const TIMER_PREFIX: &str = "t-";

/// The relays' mode in an ordered run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OrderedRelay {
    /// Keeps each entity's records in order.
    PerOrderingKey,
    /// Keeps all records in order.
    Strict,
    /// Keeps the order only in the scenario `none`, which then has one relay.
    Relaxed,
}

impl OrderedRelay {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub(crate) fn order(self) -> RelayOrder {
        match self {
            Self::PerOrderingKey => RelayOrder::PerOrderingKey,
            Self::Strict => RelayOrder::Strict,
            Self::Relaxed => RelayOrder::Relaxed,
        }
    }
}

/// Where an entity's events are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// In the writer's transaction.
    Committed,
    /// In the handler's transaction.
    Applied,
}

impl Stage {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Applied => "applied",
        }
    }
}

/// Picks up to `count` entities. They are sorted, so that writers do not deadlock.
pub(crate) fn pick(count: usize, random: &mut fastrand::Rng) -> Vec<String> {
    // Skewed towards the first ones, so that writers often wait for each other's rows.
    let skewed = |_| name(random.u32(..COUNT).pow(2) / COUNT);
    (0..count).map(skewed).collect::<BTreeSet<_>>().into_iter().collect()
}

/// The entity in whose sequence an order belongs. A delayed record is in none, because it takes its
/// place when it is due.
pub(crate) fn of<'a>(order: &str, key: Option<&'a str>) -> Option<&'a str> {
    key.filter(|key| key.starts_with(PREFIX) && !order.starts_with(TIMER_PREFIX))
}

/// The id of an order whose record is a timer. It is also the timer's name, and is short and plain
/// enough to begin the timer's message id unchanged.
pub(crate) fn timer_order(writer: &str, number: usize) -> String {
    let writer = writer.trim_start_matches(|c: char| !c.is_ascii_digit()).replace('.', "-");
    format!("{TIMER_PREFIX}{writer}-{number}")
}

/// The order that a message id stands for.
pub(crate) fn order_of(message_id: &str) -> &str {
    match message_id.split_once('.') {
        Some((name, _)) if name.starts_with(TIMER_PREFIX) => name,
        _ => message_id,
    }
}

fn name(number: u32) -> String {
    format!("{PREFIX}{number:02}")
}

/// The statements on a run's two tables.
#[derive(Clone)]
pub(crate) struct Numbering {
    pub(crate) counters: String,
    pub(crate) sequences: String,
}

impl Numbering {
    pub(crate) fn create(&self) -> [String; 3] {
        let Self { counters, sequences } = self;
        let columns = "entity VARCHAR(64) NOT NULL, stage VARCHAR(16) NOT NULL, n INTEGER NOT NULL";
        let rows = |number| {
            [Stage::Committed, Stage::Applied]
                .map(|stage| format!("('{}', '{}', 0)", name(number), stage.name()))
        };
        let rows: Vec<String> = (0..COUNT).flat_map(rows).collect();
        [
            format!("CREATE TABLE {counters} ({columns}, PRIMARY KEY (entity, stage))"),
            format!("CREATE TABLE {sequences} ({columns}, order_id VARCHAR(64) NOT NULL)"),
            format!("INSERT INTO {counters} (entity, stage, n) VALUES {}", rows.join(", ")),
        ]
    }

    /// Makes other writers of the entity wait for this transaction.
    pub(crate) fn lock(&self, entity: &str) -> String {
        let (counters, stage) = (&self.counters, Stage::Committed.name());
        format!("UPDATE {counters} SET n = n WHERE entity = '{entity}' AND stage = '{stage}'")
    }

    /// Gives an order the entity's next number.
    pub(crate) fn append(&self, stage: Stage, entity: &str, order: &str) -> [String; 2] {
        let Self { counters, sequences } = self;
        let row = format!("entity = '{entity}' AND stage = '{}'", stage.name());
        [
            format!("UPDATE {counters} SET n = n + 1 WHERE {row}"),
            format!(
                "INSERT INTO {sequences} (entity, stage, n, order_id) \
                 SELECT entity, stage, n, '{order}' FROM {counters} WHERE {row}"
            ),
        ]
    }
}
