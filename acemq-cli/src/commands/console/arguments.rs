//! The command line of `acemq console`.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use axum::http::uri::Authority;
use clap::{Args, builder::NonEmptyStringValueParser};

use super::proxy::Proxy;
use crate::{
    avro::RegistryArguments, commands::doctor, connect::BrokerArguments,
    management::ManagementArguments, secret::Secret,
};

/// Serve a web console for dead letters, the outbox and sagas
///
/// Prints a URL with a new access token, unless --token-file supplies one. Every change is
/// previewed, confirmed and written to an audit log. Ctrl-C stops running actions cleanly.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
// The demo must not reach a real broker through ACEMQ_MANAGEMENT_URL.
#[command(mut_arg("no_management", |flag| flag.default_value_if("demo", "true", "true")))]
#[command(mut_arg("registry_table", |flag| flag.conflicts_with("demo")))]
pub(crate) struct Console {
    /// Queues to watch, with their .dlq and .parked [default: all, which needs the management API]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) queue: Vec<String>,
    /// Port on 127.0.0.1, or IP:PORT; port 0 picks a free one
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8672", value_parser = address)]
    pub(super) listen: SocketAddr,
    /// Also accept this NAME or NAME:PORT in the Host header; may be repeated
    #[arg(long, value_name = "NAME", value_parser = host)]
    pub(super) allow_host: Vec<Authority>,
    /// Read the access token from this file, so that it survives restarts
    #[arg(long, value_name = "FILE")]
    pub(super) token_file: Option<PathBuf>,
    /// Refuse every action
    #[arg(long)]
    pub(super) read_only: bool,
    /// Append actions to this file [default: ~/.local/state/acemq/console-audit.jsonl]
    #[arg(long, value_name = "FILE", conflicts_with = "read_only")]
    pub(super) audit_log: Option<PathBuf>,
    /// Save discarded messages in this directory [default: that of the audit log]
    #[arg(long, value_name = "DIR")]
    pub(super) discard_dir: Option<PathBuf>,
    /// Run a sample system on an in-memory broker and SQLite
    #[arg(long, conflicts_with_all = NOT_IN_DEMO)]
    pub(super) demo: bool,
    /// Time between samples of queue depths and the outbox [default: 5s; 1s with --demo]
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    pub(super) refresh: Option<Duration>,
    /// Maximum number of dead letters to index per queue
    #[arg(long, value_name = "NUMBER", default_value = "100000", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) index_limit: u64,
    /// Read even if messages may be lost (quorum queue with a delivery limit, auto-delete queue)
    #[arg(long, conflicts_with = "read_only")]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) proxy: Proxy,
    #[command(flatten)]
    pub(super) broker: BrokerArguments,
    #[command(flatten)]
    pub(super) management: ManagementArguments,
    #[command(flatten)]
    pub(super) stores: doctor::Stores,
    #[command(flatten)]
    pub(super) registry: RegistryArguments,
    /// Database URL of another service, which only searches read; may be repeated
    #[arg(long, value_name = "URL", conflicts_with = "demo", help_heading = "Database")]
    pub(super) trace_database: Vec<Secret>,
    /// Read such a URL from this file; may be repeated
    #[arg(long, value_name = "FILE", conflicts_with = "demo", help_heading = "Database")]
    pub(super) trace_database_file: Vec<PathBuf>,
    /// Idempotency table to check and search; may be repeated [default: acemq_idempotency, if it exists]
    #[arg(long, value_name = "[SCHEMA.]TABLE", conflicts_with = "demo", help_heading = "Database")]
    pub(super) inbox_table: Vec<String>,
}

const NOT_IN_DEMO: [&str; 8] = [
    "queue",
    "url",
    "url_file",
    "management",
    "database",
    "database_file",
    "outbox_table",
    "saga_table",
];

const EXAMPLES: &str = "\
Examples:
  acemq console --demo
  acemq console
  acemq console orders invoices --read-only --listen 9000
  acemq console --path-prefix /acemq --allow-host ops.example --token-file token";

fn address(text: &str) -> Result<SocketAddr, &'static str> {
    let on_loopback = text.parse().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    on_loopback.or_else(|_| text.parse()).map_err(|_| "expected PORT or IP:PORT")
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = crate::duration::parse(text)?;
    if interval < Duration::from_millis(100) {
        return Err("must be at least 100ms".to_owned());
    }
    Ok(interval)
}

fn host(text: &str) -> Result<Authority, &'static str> {
    let is_plain = |authority: &Authority| {
        authority.as_str() == authority.host() || authority.port().is_some()
    };
    text.parse().ok().filter(is_plain).ok_or("expected NAME or NAME:PORT, without a scheme or path")
}
