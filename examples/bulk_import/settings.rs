//! The flags. URLs contain credentials, so they can come from the environment instead.

use std::{num::NonZeroU32, time::Duration};

/// Imports large documents through a metered API.
#[derive(clap::Parser)]
pub(crate) struct Settings {
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:3000")]
    pub(crate) listen: String,
    /// amqp://user:password@host:port/vhost, or memory://NAME for the in-memory broker.
    #[arg(long, env = "IMPORT_BROKER", hide_env_values = true, default_value = "memory://imports")]
    pub(crate) broker: String,
    /// postgres://user:password@host:port/database
    #[arg(long, env = "IMPORT_DATABASE", hide_env_values = true)]
    pub(crate) database: String,
    /// The host:port of the API. Without it, a stand-in accepts every chunk.
    #[arg(long)]
    pub(crate) api: Option<String>,
    /// The calls a second that the API allows to all replicas together.
    #[arg(long, default_value = "20")]
    pub(crate) rate: NonZeroU32,
    /// How long a chunk keeps its place in the window. Keep it above the time that chunks wait in the queue.
    #[arg(long, value_parser = duration, default_value = "1m")]
    pub(crate) lease: Duration,
    /// How often expired places and due retries are looked for, in whole seconds.
    #[arg(long, value_parser = duration, default_value = "5s")]
    pub(crate) sweep_every: Duration,
    /// The delays between the attempts of a chunk.
    #[arg(long, value_parser = duration, value_delimiter = ',', default_value = "5s,30s,2m,10m")]
    pub(crate) delays: Vec<Duration>,
}

/// Parses a duration in hours or smaller units, such as `30s` or `1h 30m`.
fn duration(text: &str) -> Result<Duration, jiff::Error> {
    jiff::fmt::friendly::SpanParser::new().parse_unsigned_duration(text)
}
