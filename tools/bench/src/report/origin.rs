//! The command, commit and machine behind a report.

use std::fs;

use anyhow::Result;
use serde::Serialize;
use sqlx::{Connection as _, PgConnection};
use time::{OffsetDateTime, macros::format_description};
use tokio::process::Command;

use crate::Options;

const UNKNOWN: &str = "unknown";

/// One run of the command.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Origin {
    pub(super) command: String,
    pub(super) commit: String,
    pub(super) at: String,
    pub(super) machine: String,
    pub(super) servers: String,
}

impl Origin {
    /// Fails without a broker, before a report is overwritten with nothing but failures.
    pub(crate) async fn current(options: &Options) -> Result<Self> {
        let format = format_description!("[year]-[month]-[day] [hour]:[minute]:[second] UTC");
        let broker = broker(&options.broker).await?;
        let postgres = postgres(&options.postgres).await.unwrap_or_else(|_| UNKNOWN.to_owned());
        let profile = if cfg!(debug_assertions) { ", debug build" } else { "" };
        Ok(Self {
            command: command(std::env::args().skip(1)),
            commit: commit().await.unwrap_or_else(|| UNKNOWN.to_owned()) + profile,
            at: OffsetDateTime::now_utc().format(format)?,
            machine: machine(),
            servers: format!("RabbitMQ {broker}, PostgreSQL {postgres}"),
        })
    }
}

async fn broker(url: &str) -> Result<String> {
    let mq = acemq::connect(url).client_name("bench").await?;
    let version = mq.broker_version().unwrap_or_else(|| UNKNOWN.to_owned());
    mq.close().await?;
    Ok(version)
}

async fn postgres(url: &str) -> Result<String> {
    let version = "SELECT split_part(current_setting('server_version'), ' ', 1) \
        || CASE WHEN ssl THEN ' over TLS' ELSE '' END \
        || ', autovacuum ' || current_setting('autovacuum') \
        FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    let mut connection = PgConnection::connect(url).await?;
    let version = sqlx::query_scalar(version).fetch_one(&mut connection).await?;
    connection.close().await?;
    Ok(version)
}

async fn commit() -> Option<String> {
    let commit = git(&["rev-parse", "--short", "HEAD"]).await?;
    // Ignores documentation, which includes the report and cannot affect the results.
    let changes = git(&["status", "--porcelain", "--", ":/", ":/!docs", ":/!*.md"]).await?;
    Some(if changes.is_empty() { commit } else { format!("{commit} with changes") })
}

async fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().await.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the command line without its URLs, which may contain passwords.
fn command(arguments: impl Iterator<Item = String>) -> String {
    let mut command = "./bench".to_owned();
    let mut secret = false;
    for argument in arguments {
        let (option, _) = argument.split_once('=').unwrap_or((&argument, ""));
        let address = matches!(option, "--broker" | "--postgres" | "--mariadb");
        command.push(' ');
        command.push_str(match (secret, address) {
            (true, _) => "…",
            (false, true) => option,
            (false, false) => &argument,
        });
        secret = address && option == argument;
    }
    command
}

fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "))
        .map_or(std::env::consts::ARCH, |(_, model)| model);
    format!("{cores} cores of {model}, {}", std::env::consts::OS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_command_hides_urls() {
        let arguments = [
            "--broker",
            "amqp://u:p@h",
            "--postgres=postgres://u:p@h",
            "--postgres",
            "postgres://u:p@h",
            "--rounds",
            "9",
        ];
        assert_eq!(
            command(arguments.into_iter().map(str::to_owned)),
            "./bench --broker … --postgres --postgres … --rounds 9"
        );
    }
}
