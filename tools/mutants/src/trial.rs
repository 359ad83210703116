//! Running a mutant's test with it and without it.

use std::{fmt, fs::File, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use tokio::{process::Command, time::timeout};

use crate::{build::Program, command::output, list::Mutant, switch::VARIABLE};

const DATABASES: [&str; 3] = ["sqlite", "postgres", "mariadb"];

/// A mutant's result. The string is the full name of a test.
pub(crate) enum Verdict {
    /// The test fails with the mutant and passes without.
    Caught(String),
    /// The test hangs with the mutant, and passes in half the timeout without.
    Hung(String),
    /// The test does not pass without the mutant either, so its failure shows nothing.
    Undecided(String),
    Survived,
}

impl Verdict {
    pub(crate) fn is_caught(&self) -> bool {
        matches!(self, Self::Caught(_) | Self::Hung(_))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Caught(test) => write!(f, "caught by `{test}`"),
            Self::Hung(test) => write!(f, "caught by a timeout of `{test}`"),
            Self::Undecided(test) => write!(f, "UNDECIDED: `{test}` does not pass unmutated"),
            Self::Survived => f.write_str("SURVIVED"),
        }
    }
}

enum Outcome {
    Passed,
    Failed,
    TimedOut,
}

pub(crate) struct Trials {
    pub(crate) programs: Vec<Program>,
    pub(crate) logs: PathBuf,
    pub(crate) timeout: Duration,
}

impl Trials {
    /// Runs the mutant's test on one broker or database after the other, until it fails.
    pub(crate) async fn judge(&self, mutant: &Mutant) -> Result<Verdict> {
        let name = &mutant.name;
        let program = self.programs.iter().find(|program| program.has(&mutant.test));
        let program = program.with_context(|| format!("{name}: its test was not built"))?;
        for test in variants(program, mutant)? {
            let command = |active: &str| {
                let mut command = Command::from(program.command());
                command.args(["--include-ignored", "--exact", "--nocapture", &test]);
                command.env(VARIABLE, active);
                command
            };
            let (caught, limit) = match self.run(command(name), name, self.timeout).await? {
                Outcome::Passed => continue,
                Outcome::Failed => (Verdict::Caught(test.clone()), self.timeout),
                Outcome::TimedOut => (Verdict::Hung(test.clone()), self.timeout / 2),
            };
            return Ok(match self.run(command(""), &format!("{name}.unmutated"), limit).await? {
                Outcome::Passed => caught,
                Outcome::Failed | Outcome::TimedOut => Verdict::Undecided(test),
            });
        }
        Ok(Verdict::Survived)
    }

    async fn run(&self, mut test: Command, log: &str, limit: Duration) -> Result<Outcome> {
        let log = self.logs.join(format!("{log}.log"));
        let log = File::create(&log).with_context(|| format!("create {}", log.display()))?;
        test.stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        let Ok(status) = timeout(limit, test.status()).await else { return Ok(Outcome::TimedOut) };
        Ok(if status.context("run a test")?.success() { Outcome::Passed } else { Outcome::Failed })
    }
}

/// The full names of a test, one per broker or database. The database whose code is mutated comes
/// first, then variants that need no server.
fn variants(program: &Program, mutant: &Mutant) -> Result<Vec<String>> {
    let function = &mutant.test.function;
    let has = |test: &str, part: &str| test.split("::").any(|it| it == part);
    let listed = output(program.command().args(["--list", function]))?;
    let tests = listed.lines().filter_map(|line| line.strip_suffix(": test"));
    let mut tests: Vec<_> = tests.filter(|test| has(test, function)).map(str::to_owned).collect();
    ensure!(!tests.is_empty(), "{}: {function} is not among the compiled tests", mutant.name);
    tests.sort_by_key(|test| {
        let is_changed = DATABASES.iter().any(|it| mutant.file.contains(it) && has(test, it));
        let is_embedded = has(test, "in_memory") || has(test, "sqlite");
        (!is_changed, !is_embedded)
    });
    Ok(tests)
}
