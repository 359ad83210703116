//! The command line.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Parser;

use crate::{cited, peers::BuiltIn, row::Row};

const DEFAULT_REPORT: &str = "docs/benchmarks/report.md";

/// Measures acemq against the raw clients and against peers, alternating within one run.
///
/// By default, it runs the rows that the README and the manual cite, and writes
/// docs/benchmarks/report.md. With --only, --rounds or --messages it just prints, unless it has
/// --report.
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "./bench")]
pub(crate) struct Options {
    /// Also runs the rows that no page cites. They guard against regressions.
    #[arg(long, conflicts_with = "only")]
    all: bool,
    /// Only this row or, if no row has that name, those that start with it. Can be repeated.
    #[arg(long, value_name = "ROW")]
    only: Vec<String>,
    /// Lists the rows instead of measuring them.
    #[arg(long)]
    pub(crate) list: bool,
    /// Writes the report to this file, with its data next to it.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// The number of measured rounds. Default: set per row.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    rounds: Option<u16>,
    /// The number of messages per reading. Default: set per row.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    messages: Option<u32>,
    /// The RabbitMQ broker.
    #[arg(long, value_name = "URL", env = "ACEMQ_TEST_AMQP4_URL", hide_env_values = true)]
    #[arg(default_value = "amqp://guest:guest@127.0.0.1:5673")]
    pub(crate) broker: String,
    /// The PostgreSQL database of the rows that need one.
    #[arg(long, value_name = "URL", env = "ACEMQ_TEST_POSTGRES_URL", hide_env_values = true)]
    #[arg(default_value = "postgres://acemq_test:acemq_test@127.0.0.1:5432/acemq_test")]
    pub(crate) postgres: String,
    /// A MariaDB database in which the user may create tables
    #[arg(long, value_name = "URL", env = "ACEMQ_TEST_MARIADB_URL", hide_env_values = true)]
    #[arg(default_value = "mysql://acemq_test:acemq_test@127.0.0.1:3306/acemq_test")]
    pub(crate) mariadb: String,
    /// The child process of `relay/memory`: drains a PostgreSQL table and prints its memory use.
    #[arg(long, value_name = "TABLE", hide = true)]
    pub(crate) drain: Option<String>,
    /// The child process of `process/consumer`: consumes a queue and prints its memory use.
    #[arg(long, value_name = "QUEUE", hide = true)]
    pub(crate) hold: Option<String>,
    /// A child process of the `peers/…` rows: runs the jobs on standard input.
    #[arg(long, hide = true)]
    pub(crate) contestant: Option<BuiltIn>,
}

impl Options {
    /// Returns the rows to run.
    pub(crate) fn select<'a>(&self, rows: &'a [Row]) -> Result<Vec<&'a Row>> {
        for prefix in &self.only {
            let known = rows.iter().any(|row| row.name.starts_with(prefix));
            ensure!(known, "no row starts with {prefix:?}; see --list");
        }
        let selects = |name: &String, row: &Row| match rows.iter().any(|row| row.name == *name) {
            true => row.name == *name,
            false => row.name.starts_with(name),
        };
        let is_named = |row: &Row| self.only.iter().any(|name| selects(name, row));
        let is_selected = |row: &&Row| match self.only.is_empty() {
            true => self.all || cited::ROWS.contains(&&*row.name),
            false => is_named(row),
        };
        Ok(rows.iter().filter(is_selected).collect())
    }

    /// A row's rounds, and the messages of each reading.
    pub(crate) fn size_of(&self, row: &Row) -> (u16, usize) {
        (self.rounds.unwrap_or(row.rounds), self.messages_of(row.messages))
    }

    pub(crate) fn messages_of(&self, default: usize) -> usize {
        self.messages.map_or(default, |messages| messages as usize)
    }

    pub(crate) fn report_file(&self) -> Option<&Path> {
        let is_whole = self.only.is_empty() && self.rounds.is_none() && self.messages.is_none();
        self.report.as_deref().or_else(|| is_whole.then(|| Path::new(DEFAULT_REPORT)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(command: &str) -> Options {
        Options::parse_from(command.split(' '))
    }

    #[test]
    fn only_full_run_writes_kept_report() {
        for command in ["bench", "bench --all"] {
            assert_eq!(options(command).report_file(), Some(Path::new(DEFAULT_REPORT)));
        }
        for command in ["bench --only add", "bench --rounds 1", "bench --messages 1"] {
            assert_eq!(options(command).report_file(), None);
        }
    }

    #[test]
    fn plain_run_selects_cited_rows_and_all_selects_every_row() {
        let rows = crate::all_rows();
        let names = |command| {
            Vec::from_iter(options(command).select(&rows).unwrap().iter().map(|row| &*row.name))
        };
        assert_eq!(names("bench"), cited::ROWS);
        assert_eq!(names("bench --all").len(), rows.len());
    }

    #[test]
    fn unknown_row_name_is_rejected() {
        let rows = crate::all_rows();
        assert_eq!(options("bench --only publish/serial").select(&rows).unwrap().len(), 2);
        assert!(options("bench --only publish/serial --only pubish").select(&rows).is_err());
    }

    #[test]
    fn exact_row_name_selects_only_that_row() {
        let rows = crate::all_rows();
        assert_eq!(options("bench --only exactly-once/mariadb").select(&rows).unwrap().len(), 1);
        assert_eq!(options("bench --only exactly-once/maria").select(&rows).unwrap().len(), 2);
    }
}
