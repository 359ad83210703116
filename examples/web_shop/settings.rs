//! The flags. URLs contain credentials, so they can come from the environment instead.

use std::{net::SocketAddr, time::Duration};

/// Takes orders over HTTP, then packs and ships them.
#[derive(clap::Parser)]
pub(crate) struct Settings {
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:3000")]
    pub(crate) listen: String,
    /// A private address for probes and metrics. Without it, /ready, /live and /health are public.
    #[arg(long)]
    pub(crate) probes: Option<SocketAddr>,
    /// amqp://user:password@host:port/vhost, or memory://NAME for the in-memory broker.
    #[arg(long, env = "SHOP_BROKER", hide_env_values = true, default_value = "memory://web_shop")]
    pub(crate) broker: String,
    /// postgres://user:password@host:port/database, or an SQLite file.
    #[arg(long, env = "SHOP_DATABASE", hide_env_values = true, default_value = ":memory:")]
    pub(crate) database: String,
    /// How long a customer has to pay.
    #[arg(long, value_parser = duration, default_value = "15min")]
    pub(crate) pay_within: Duration,
    /// The interval between reports, in whole seconds.
    #[arg(long, value_parser = duration, default_value = "24h")]
    pub(crate) report_every: Duration,
}

/// Parses a duration in hours or smaller units, such as `30s` or `1h 30m`.
fn duration(text: &str) -> Result<Duration, jiff::Error> {
    jiff::fmt::friendly::SpanParser::new().parse_unsigned_duration(text)
}
