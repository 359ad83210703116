//! The namespaces that a run lives in. The kernel removes their processes, mounts and networks when
//! the run ends, however it ends.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

/// The temporary folder inside the sandbox. This file system holds the database's data.
pub(super) const TEMPORARY: &str = "/run/chaos";

/// Re-executes this program in new namespaces and returns its exit code.
pub(crate) fn enter(folder: Option<PathBuf>) -> Result<ExitCode> {
    let folder =
        folder.unwrap_or_else(|| std::env::temp_dir().join(testkit::unique("acemq-chaos")));
    let status = std::process::Command::new("setpriv")
        // Each dies with its parent, and the namespace with its first process.
        .args(["--pdeathsig", "KILL", "unshare", "--kill-child"])
        .args(["--ipc", "--net", "--pid", "--mount-proc"])
        // PID 1 is a shell, which reaps the orphans of killed servers.
        .args(["sh", "-c", r#"ulimit -c 0; "$@"; exit $?"#, "init"])
        .arg(std::env::current_exe().context("find this program")?)
        .args(std::env::args_os().skip(1))
        .arg("--sandbox")
        .arg(std::path::absolute(folder)?)
        .env("TMPDIR", TEMPORARY)
        .status()
        .context("run setpriv and unshare, of the package util-linux")?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Mounts a `tmpfs` over each folder that servers write to, and brings up the loopback interface.
pub(crate) async fn prepare() -> Result<()> {
    let is_inside =
        std::os::unix::process::parent_id() == 1 && std::env::temp_dir() == Path::new(TEMPORARY);
    ensure!(is_inside, "--sandbox is for the program itself; leave it out");
    for folder in ["/run", "/dev/shm", TEMPORARY] {
        std::fs::create_dir_all(folder)?;
        run_on("mount -t tmpfs chaos", [folder]).await?;
    }
    ip("link set lo up").await
}

pub(super) async fn ip(arguments: &str) -> Result<()> {
    run_on("ip", arguments.split(' ')).await.map(drop)
}

/// Runs the command `line` with further arguments and returns its standard output.
pub(super) async fn run_on(
    line: &str,
    more: impl IntoIterator<Item: AsRef<OsStr>>,
) -> Result<String> {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    let output =
        command.args(words).args(more).output().await.with_context(|| format!("run {line}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{:?}: {errors}", command.as_std());
    Ok(String::from_utf8(output.stdout)?)
}
