//! Shrinks and fills a server's `tmpfs`.

use std::{io::ErrorKind, path::Path};

use anyhow::{Context as _, Result};
use tokio::{fs, io};

use super::sandbox::run_on;

/// The free space of a shrunk disk, in KiB.
const FREE: u64 = 32 * 1_024;
const BALLAST: &str = "ballast";

/// Shrinks the disk to leave [`FREE`] KiB.
pub(super) async fn shrink(disk: &Path) -> Result<()> {
    let table = run_on("df -k --output=used", [disk]).await?;
    let used: u64 = table.split_whitespace().last().context("read what df says")?.parse()?;
    run_on(&format!("mount -o remount,size={}k", used + FREE), [disk]).await.map(drop)
}

/// Fills the disk, so that writes fail with `ENOSPC`.
pub(super) async fn fill(disk: &Path) -> Result<()> {
    shrink(disk).await?;
    let mut ballast = fs::File::create(disk.join(BALLAST)).await?;
    let mut zeros = io::BufReader::with_capacity(1 << 20, io::repeat(0));
    match io::copy_buf(&mut zeros, &mut ballast).await {
        Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
        other => other.map(drop).context("fill a disk"),
    }
}

/// Reverts [`shrink`] or [`fill`].
pub(super) async fn free(disk: &Path) -> Result<()> {
    run_on("mount -o remount,size=50%", [disk]).await?;
    fs::write(disk.join(BALLAST), "").await.context("empty the ballast")
}
