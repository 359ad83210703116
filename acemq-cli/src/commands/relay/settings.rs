//! The relay's settings. Flags override the environment, which overrides the config file.

use std::{net::SocketAddr, num::NonZeroU32, path::PathBuf, time::Duration};

use acemq::{Actuator, RelayOrder};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Deserializer, de::Error as _};

use crate::{
    config::Config,
    failure::{Failure, Result},
    secret::Secret,
};

// Unset values use the library's defaults.
#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Relay")]
pub(crate) struct RelaySettings {
    /// Publishing order [default: relaxed]
    #[arg(
        long,
        value_enum,
        value_name = "ORDER",
        env = "ACEMQ_RELAY_ORDER",
        hide_env_values = true
    )]
    pub(crate) order: Option<Order>,
    /// Records claimed, published and marked per batch [default: 100]
    #[arg(long, value_name = "RECORDS", env = "ACEMQ_RELAY_BATCH", hide_env_values = true, value_parser = batch)]
    pub(crate) batch: Option<usize>,
    /// Polling interval while the outbox is empty [default: 1s]
    #[arg(long, value_name = "DURATION", env = "ACEMQ_RELAY_POLL", hide_env_values = true, value_parser = crate::duration::parse)]
    pub(crate) poll: Option<Duration>,
    /// How long a claim lasts if this relay dies, at least 1s [default: 1m]
    #[arg(long, value_name = "DURATION", env = "ACEMQ_RELAY_LEASE", hide_env_values = true, value_parser = crate::duration::parse)]
    pub(crate) lease: Option<Duration>,
    /// Failed attempts after which a record is stuck [default: 10]
    #[arg(long, value_name = "COUNT", env = "ACEMQ_RELAY_MAX_ATTEMPTS", hide_env_values = true, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_attempts: Option<u32>,
    /// Delete records published longer ago than this [default: keep all]
    #[arg(long, value_name = "DURATION", env = "ACEMQ_RELAY_PURGE_AGE", hide_env_values = true, value_parser = crate::duration::parse)]
    pub(crate) purge_age: Option<Duration>,
    /// Time allowed for in-flight records at shutdown [default: 20s]
    #[arg(long, value_name = "DURATION", env = "ACEMQ_RELAY_DRAIN_TIMEOUT", hide_env_values = true, value_parser = crate::duration::parse)]
    pub(crate) drain_timeout: Option<Duration>,
    /// On PostgreSQL, wake on NOTIFY "TABLE@SCHEMA" in addition to polling
    #[arg(long, env = "ACEMQ_RELAY_NOTIFY", hide_env_values = true, value_parser = clap::builder::FalseyValueParser::new())]
    pub(crate) notify: bool,
    /// Serve /acemq-metrics, /acemq-health and /acemq-info over HTTP at IP:PORT, at PORT on
    /// 127.0.0.1, or without a value at 127.0.0.1:9464; ignored with --once
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = "9464", env = "ACEMQ_RELAY_LISTEN", hide_env_values = true, value_parser = address)]
    pub(crate) listen: Option<SocketAddr>,
}

/// The order in which records are published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Order {
    /// Oldest first, but a failing record does not block others; fastest
    Relaxed,
    /// In order per exchange and routing key; one active relay per table
    PerKey,
    /// In order across the table; one active relay per table
    Strict,
}

impl From<Order> for RelayOrder {
    fn from(order: Order) -> Self {
        match order {
            Order::Relaxed => Self::Relaxed,
            Order::PerKey => Self::PerKey,
            Order::Strict => Self::Strict,
        }
    }
}

/// The `[relay]` section of the config file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct RelayConfig {
    pub(crate) outbox: Vec<OutboxConfig>,
    pub(crate) wait: bool,
    order: Option<Order>,
    #[serde(deserialize_with = "batch_in_file")]
    batch: Option<usize>,
    #[serde(deserialize_with = "duration")]
    poll: Option<Duration>,
    #[serde(deserialize_with = "duration")]
    lease: Option<Duration>,
    #[serde(deserialize_with = "attempts_in_file")]
    pub(crate) max_attempts: Option<u32>,
    #[serde(deserialize_with = "duration")]
    purge_age: Option<Duration>,
    #[serde(deserialize_with = "duration")]
    drain_timeout: Option<Duration>,
    notify: bool,
    #[serde(deserialize_with = "address_in_file")]
    listen: Option<SocketAddr>,
}

/// One outbox of the file: `[[relay.outbox]]`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct OutboxConfig {
    /// The name in the log and in health. Defaults to the table's.
    pub(crate) name: Option<String>,
    pub(crate) database: Option<Secret>,
    pub(crate) database_file: Option<PathBuf>,
    /// The environment variable that holds the URL.
    pub(crate) database_env: Option<String>,
    pub(crate) table: Option<TableName>,
    pub(crate) order: Option<Order>,
}

/// A table, with its schema before a dot where that is not the connection's own.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub(crate) struct TableName {
    pub(crate) schema: Option<String>,
    pub(crate) table: String,
}

impl From<String> for TableName {
    fn from(text: String) -> Self {
        match text.split_once('.') {
            Some((schema, table)) => {
                Self { schema: Some(schema.to_owned()), table: table.to_owned() }
            }
            None => Self { schema: None, table: text },
        }
    }
}

impl std::fmt::Display for TableName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if let Some(schema) = &self.schema {
            write!(f, "{schema}.")?;
        }
        f.write_str(&self.table)
    }
}

impl RelaySettings {
    /// Fills unset values from the config file.
    pub(crate) fn or(self, config: &Config) -> Self {
        let file = &config.relay;
        Self {
            order: self.order.or(file.order),
            batch: self.batch.or(file.batch),
            poll: self.poll.or(file.poll),
            lease: self.lease.or(file.lease),
            max_attempts: self.max_attempts.or(file.max_attempts),
            purge_age: self.purge_age.or(file.purge_age),
            drain_timeout: self.drain_timeout.or(file.drain_timeout),
            notify: self.notify || file.notify,
            listen: self.listen.or(file.listen),
        }
    }
}

impl OutboxConfig {
    /// The database URL, if one is configured.
    pub(crate) fn address(&self) -> Result<Option<Secret>> {
        match (&self.database, &self.database_file, &self.database_env) {
            (None, None, None) => Ok(None),
            (Some(url), None, None) => Ok(Some(url.clone())),
            (None, Some(file), None) => Secret::read_url(file).map(Some),
            (None, None, Some(name)) => match Secret::environment(name) {
                Some(url) => Ok(Some(url)),
                None => Err(Failure::usage(format!(
                    "open the database of an outbox: the environment variable {name} is not set"
                ))
                .help("set it to the database URL, or change database-env in the config file")),
            },
            _ => Err(Failure::usage(
                "open the database of an outbox: more than one URL is configured",
            )
            .help("set only one of database, database-file and database-env in [[relay.outbox]]")),
        }
    }
}

fn batch(text: &str) -> std::result::Result<usize, String> {
    match text.parse() {
        Ok(records @ 1..=10_000) => Ok(records),
        _ => Err("expected a number between 1 and 10000".to_owned()),
    }
}

fn batch_in_file<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Option<usize>, D::Error> {
    batch(&i64::deserialize(deserializer)?.to_string()).map(Some).map_err(D::Error::custom)
}

fn attempts_in_file<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Option<u32>, D::Error> {
    Ok(Some(NonZeroU32::deserialize(deserializer)?.get()))
}

fn address(text: &str) -> std::result::Result<SocketAddr, &'static str> {
    let on_loopback = |port| SocketAddr::new(Actuator::DEFAULT_ADDRESS.ip(), port);
    let address = text.parse().map(on_loopback).or_else(|_| text.parse());
    address.map_err(|_| "expected PORT or IP:PORT, such as 0.0.0.0:9464")
}

fn address_in_file<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Option<SocketAddr>, D::Error> {
    let text = match toml::Value::deserialize(deserializer)? {
        toml::Value::String(text) => text,
        port => port.to_string(),
    };
    address(&text).map(Some).map_err(D::Error::custom)
}

fn duration<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> std::result::Result<Option<Duration>, D::Error> {
    let text = String::deserialize(deserializer)?;
    crate::duration::parse(&text)
        .map(Some)
        .map_err(|error| D::Error::custom(format!("invalid duration {text:?}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_names_several_outboxes_and_how_they_are_relayed() {
        let config: Config = toml::from_str(
            "[relay]\norder = 'per-key'\nbatch = 50\npoll = '200ms'\npurge-age = '7d'\nlisten = 9464\n\
             [[relay.outbox]]\ndatabase = 'sqlite:a.db'\n\
             [[relay.outbox]]\ndatabase-file = 'b'\ntable = 'shop.outgoing'\norder = 'strict'\n",
        )
        .unwrap();
        let outboxes = &config.relay.outbox;
        assert_eq!((outboxes.len(), outboxes[0].table.clone()), (2, None));
        let table = outboxes[1].table.clone().unwrap();
        assert_eq!(
            (table.to_string(), table.schema),
            ("shop.outgoing".into(), Some("shop".into()))
        );
        let flags = RelaySettings { batch: Some(7), ..RelaySettings::default() };
        let settings = flags.or(&config);
        assert_eq!((settings.batch, settings.order), (Some(7), Some(Order::PerKey)));
        assert_eq!(settings.poll, Some(Duration::from_millis(200)));
        assert_eq!(settings.purge_age, Some(Duration::from_secs(7 * 86_400)));
        assert_eq!(settings.lease, None);
        assert_eq!(settings.listen, Some(Actuator::DEFAULT_ADDRESS));
    }

    #[test]
    fn a_file_that_says_what_nobody_reads_is_refused() {
        for (text, why) in [
            ("[relay]\nbatches = 5", "batches"),
            ("[[relay.outbox]]\ntabel = 'x'", "tabel"),
            ("[relay]\nbatch = 0", "between 1 and"),
            ("[relay]\nmax-attempts = 0", "nonzero"),
            ("[relay]\nlisten = 'everywhere'", "0.0.0.0:9464"),
            ("[relay]\npoll = 'soon'", "soon"),
            ("[relay]\norder = 'random'", "random"),
        ] {
            let error = toml::from_str::<Config>(text).unwrap_err();
            assert!(error.message().contains(why), "{error}");
        }
    }
}
