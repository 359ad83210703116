//! A contestant's child process.

use std::{fs, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, bail};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

use crate::usage::CpuTime;

/// The process is killed on drop. It inherits standard error.
pub(super) struct Process {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    /// The timeout for each reply.
    reply_timeout: Duration,
}

impl Process {
    pub(super) fn start(mut command: Command, reply_timeout: Duration) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("it does not start; `./bench` builds it")?;
        let input = child.stdin.take().context("it has no input")?;
        let output = BufReader::new(child.stdout.take().context("it has no output")?).lines();
        Ok(Self { child, input, output, reply_timeout })
    }

    /// Sends a line and waits for the expected reply.
    pub(super) async fn exchange(&mut self, line: &str, expected: &str) -> Result<()> {
        let reply_timeout = self.reply_timeout;
        let answered = async {
            self.input.write_all(format!("{line}\n").as_bytes()).await.context("it has ended")?;
            match self.output.next_line().await? {
                Some(reply) if reply == expected => Ok(()),
                Some(reply) => bail!("it said {reply:?} instead of {expected:?}"),
                None => bail!("it ended before it was {expected}: {}", self.child.wait().await?),
            }
        };
        let answered = timeout(reply_timeout, answered).await.ok();
        answered.with_context(|| format!("it was not {expected} within {reply_timeout:?}"))?
    }

    pub(super) fn cpu_time(&self) -> Result<CpuTime> {
        CpuTime::of(self.id()?)
    }

    /// Returns the peak resident memory so far.
    pub(super) fn peak_megabytes(&self) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id()?))?;
        let peak = status.split_whitespace().skip_while(|&word| word != "VmHWM:").nth(1);
        Ok(peak.context("it has ended")?.parse::<f64>()? * 1_024.0 / 1e6)
    }

    fn id(&self) -> Result<u32> {
        self.child.id().context("it has ended")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn failure_of(script: &str, reply_timeout: Duration) -> String {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        let mut process = Process::start(command, reply_timeout).unwrap();
        process.exchange("go", "done").await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn hung_process_times_out() {
        let failure = failure_of("read go; read more", Duration::from_millis(10)).await;
        assert_eq!(failure, "it was not done within 10ms");
    }

    #[tokio::test]
    async fn early_exit_is_reported_with_status() {
        let failure = failure_of("read go; exit 3", Duration::from_secs(60)).await;
        assert_eq!(failure, "it ended before it was done: exit status: 3");
    }
}
