//! The flags. URLs contain credentials, so they can come from the environment instead.

use std::time::Duration;

/// Delivers webhooks to customers' endpoints.
#[derive(clap::Parser)]
pub(crate) struct Settings {
    /// The address to listen on.
    #[arg(long, default_value = "127.0.0.1:3000")]
    pub(crate) listen: String,
    /// amqp://user:password@host:port/vhost, or memory://NAME for the in-memory broker.
    #[arg(long, env = "WEBHOOKS_BROKER", hide_env_values = true, default_value = "memory://hooks")]
    pub(crate) broker: String,
    /// postgres://user:password@host:port/database
    #[arg(long, env = "WEBHOOKS_DATABASE", hide_env_values = true)]
    pub(crate) database: String,
    /// How long an endpoint has to answer. Keep it below the drain timeout of 20 seconds.
    #[arg(long, value_parser = duration, default_value = "10s")]
    pub(crate) call_timeout: Duration,
    /// The delays between the attempts of a delivery.
    #[arg(long, value_parser = duration, value_delimiter = ',', default_value = "5s,5m,30m,2h,10h")]
    pub(crate) delays: Vec<Duration>,
}

/// Parses a duration in hours or smaller units, such as `30s` or `1h 30m`.
fn duration(text: &str) -> Result<Duration, jiff::Error> {
    jiff::fmt::friendly::SpanParser::new().parse_unsigned_duration(text)
}
