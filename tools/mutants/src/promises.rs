//! The promises that need a mutant, and the tests that name them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::command::output;

const PAGE: &str = "tools/promises.md";

/// Every promise of these groups needs a mutant.
const GROUPS: [&str; 4] = ["ID-", "OB-", "RT-", "BX-"];

/// A test with a `// promise:` comment.
#[derive(Clone)]
pub(crate) struct NamingTest {
    pub(crate) promise: String,
    pub(crate) function: String,
    /// The folder of its package.
    pub(crate) package: PathBuf,
    /// Its integration test target; `None` for a unit test of the library.
    pub(crate) target: Option<String>,
}

pub(crate) fn to_cover() -> Result<Vec<String>> {
    let page = fs::read_to_string(PAGE).with_context(|| format!("read {PAGE}"))?;
    let ids = page.lines().filter_map(|row| row.split('|').nth(1)).map(str::trim);
    Ok(ids.filter(|id| GROUPS.iter().any(|it| id.starts_with(it))).map(str::to_owned).collect())
}

pub(crate) fn naming_tests() -> Result<Vec<NamingTest>> {
    let list = output(Command::new("bash").args(["scripts/check-promises", "--list"]))?;
    list.lines().map(|line| parse(line).with_context(|| format!("no test in {line:?}"))).collect()
}

/// Reads `promise file:line function`.
fn parse(line: &str) -> Option<NamingTest> {
    let (promise, rest) = line.split_once(' ')?;
    let (place, function) = rest.rsplit_once(' ')?;
    let file = Path::new(place.rsplit_once(':')?.0);
    let package = file.ancestors().find(|folder| folder.join("Cargo.toml").exists())?;
    let target = match file.strip_prefix(package.join("tests")) {
        Ok(within) => Some(within.iter().next()?.to_str()?.trim_end_matches(".rs").to_owned()),
        Err(_) => None,
    };
    Some(NamingTest {
        promise: promise.to_owned(),
        function: function.to_owned(),
        package: package.to_owned(),
        target,
    })
}
