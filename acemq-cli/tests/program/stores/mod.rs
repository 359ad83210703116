//! The commands on the tables of stores, on every database.

mod faults;
mod history;
mod idempotency;
mod old_snapshot;
mod outbox;
mod read_only;
mod recovery;
mod registry_recovery;
mod saga;
mod saga_cancel;
mod saga_halt;
mod schemas;
mod search_path;
mod turkish;

use std::{
    fmt::Write as _,
    process::Command,
    time::{Duration, SystemTime},
};

use serde_json::Value;

use crate::{
    database::{Database, Kind},
    support::{Run as _, acemq, closed_port},
    times::sql_time,
};

/// The outbox in the types that a Rails migration gives it: on PostgreSQL its times have no zone.
const RAILS: &str = "CREATE TABLE acemq_outbox (id varchar(64) NOT NULL PRIMARY KEY, \
    exchange_name varchar(255) NOT NULL, routing_key varchar(255) NOT NULL, body text NOT NULL, \
    body_encoding varchar(16) NOT NULL, content_type varchar(255) NOT NULL, headers text NOT NULL, \
    created_at datetime(6) NOT NULL, published_at datetime(6), attempts integer DEFAULT 0 NOT NULL, \
    last_error varchar(1000), locked_by varchar(64), locked_until datetime(6))";

/// An SQL time `hours` and a half hours ago, so that its displayed age is stable during a test.
fn hours_ago(hours: u64) -> String {
    let at = SystemTime::now() - Duration::from_secs(hours * 3600 + 1800);
    format!("'{}'", sql_time(at))
}

const FUTURE: &str = "'2099-01-01 00:00:00.000000'";

/// Runs doctor without a broker, and returns the findings of one check.
fn findings_at(database: &str, check: &str, flags: &str) -> Vec<Value> {
    let (port, _socket) = closed_port();
    let broker = format!("amqp://127.0.0.1:{port}");
    let mut doctor = acemq(["doctor", "--json", "--no-management", "--url", &broker]);
    doctor.args(flags.split_whitespace()).env("ACEMQ_DATABASE_URL", database);
    let mut findings = doctor.ended().objects();
    findings.retain(|finding| finding["check"] == check);
    findings
}

impl Database {
    /// The CLI on this database, with its arguments as a shell would split them.
    fn command(&self, line: &str) -> Command {
        let mut command = acemq([]);
        command.args(shlex::split(line).expect(line)).env("ACEMQ_DATABASE_URL", &self.url);
        command
    }

    #[track_caller]
    fn json(&self, line: &str) -> Vec<Value> {
        self.command(line).arg("--json").ended().done().objects()
    }

    /// Doctor's findings of one check.
    fn findings(&self, check: &str, flags: &str) -> Vec<Value> {
        findings_at(&self.url, check, flags)
    }

    /// Runs commands in order, and returns their output and exit codes.
    fn transcript(&self, lines: &[&str]) -> String {
        let mut text = String::new();
        for line in lines {
            let ended = self.command(line).ended();
            _ = write!(text, "$ acemq {line}\n{}{}", ended.text(), ended.stderr);
            if ended.code != Some(0) {
                _ = writeln!(text, "[exit {}]", ended.code.expect("an exit code"));
            }
            text.push('\n');
        }
        text
    }

    /// Creates a store's table with the SQL that the CLI prints.
    async fn migrate(&self, group: &str) {
        self.run(&self.command(group).arg("schema").ended().done().text()).await;
    }

    async fn with_rails_outbox(&self) {
        self.run(&match self.kind {
            Kind::Postgres(_) => RAILS.replace("datetime", "timestamp"),
            Kind::MariaDb(_) | Kind::MySql(_) => {
                format!("{RAILS} CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci")
            }
            Kind::Sqlite(_) => RAILS.to_owned(),
        })
        .await;
        self.with_keys_table().await;
    }
}
