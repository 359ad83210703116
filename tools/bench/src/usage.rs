//! The CPU time of a client.

use std::{collections::HashMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use rustix::time::{ClockId, clock_gettime};

/// Returns this process's CPU time, including that of exited threads.
pub(crate) fn cpu_seconds() -> f64 {
    let spent = clock_gettime(ClockId::ProcessCPUTime);
    spent.tv_sec as f64 + spent.tv_nsec as f64 / 1e9
}

/// The CPU nanoseconds of each live thread of another process. The process total has only
/// clock-tick resolution.
pub(crate) struct CpuTime(HashMap<PathBuf, u64>);

impl CpuTime {
    pub(crate) fn of(process: u32) -> Result<Self> {
        let threads = fs::read_dir(format!("/proc/{process}/task")).context("this needs Linux")?;
        let spent = threads.filter_map(|thread| {
            let file = thread.ok()?.path().join("schedstat");
            let nanoseconds = fs::read_to_string(&file).ok()?.split(' ').next()?.parse().ok()?;
            Some((file, nanoseconds))
        });
        Ok(Self(spent.collect()))
    }

    /// Compares per thread, so that an idle thread that has exited does not reduce the sum.
    pub(crate) fn seconds_since(&self, earlier: &Self) -> f64 {
        let before = |thread| earlier.0.get(thread).copied().unwrap_or(0);
        let spent = self.0.iter().map(|(thread, now)| now.saturating_sub(before(thread)));
        Duration::from_nanos(spent.sum()).as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_thread_does_not_reduce_cpu_time() {
        let before = CpuTime([("idle".into(), 9_000), ("busy".into(), 1_000)].into());
        let after = CpuTime([("busy".into(), 3_000), ("new".into(), 1_000)].into());
        assert_eq!(after.seconds_since(&before), 3e-6);
    }
}
