//! Compiling the copy.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{list::Mutant, promises::NamingTest};

/// A compiled test target.
pub(crate) struct Program {
    executable: PathBuf,
    package: PathBuf,
    target: Option<String>,
}

impl Program {
    /// The test binary that a cargo message reports, if any.
    fn announced(message: &Value) -> Option<Self> {
        let target = &message["target"];
        let program = Self {
            executable: message["executable"].as_str()?.into(),
            package: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
            target: (target["kind"][0] == "test").then_some(target["name"].as_str()?.to_owned()),
        };
        (message["profile"]["test"] == true).then_some(program)
    }

    pub(crate) fn has(&self, test: &NamingTest) -> bool {
        self.package.ends_with(&test.package) && self.target == test.target
    }

    /// Runs it in its package's folder, as cargo does.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command.stdin(Stdio::null());
        command
    }
}

/// Builds the test targets that these mutants need.
pub(crate) fn test_programs(tree: &Path, into: &Path, mutants: &[&Mutant]) -> Result<Vec<Program>> {
    let cargo = |subcommand: &str| {
        let mut cargo = Command::new("cargo");
        cargo.current_dir(tree).env("CARGO_TARGET_DIR", into).stderr(Stdio::inherit());
        cargo.args([subcommand, "--workspace", "--all-features", "--message-format=json"]);
        cargo
    };
    // Finds a mutant that does not compile before any code is generated. With a test target, here
    // the smallest, dependencies have the features that they have in the build.
    messages(cargo("check").args(["--lib", "--test=mutants"]))?;

    let flag = |mutant: &&Mutant| match &mutant.test.target {
        Some(target) => format!("--test={target}"),
        None => "--lib".to_owned(),
    };
    let targets: BTreeSet<String> = mutants.iter().map(flag).collect();
    let built = messages(cargo("test").arg("--no-run").args(targets))?;
    Ok(built.iter().filter_map(Program::announced).collect())
}

/// Runs cargo. Warnings are dropped: mutants leave much unused.
fn messages(cargo: &mut Command) -> Result<Vec<Value>> {
    let ended = cargo.output().context("run cargo")?;
    let lines = String::from_utf8_lossy(&ended.stdout);
    let messages: Vec<Value> = lines.lines().flat_map(serde_json::from_str).collect();
    let errors = messages.iter().map(|it| &it["message"]).filter(|it| it["level"] == "error");
    let errors: String = errors.filter_map(|error| error["rendered"].as_str()).collect();
    ensure!(ended.status.success(), "the copy with the mutants does not compile:\n{errors}");
    Ok(messages)
}
