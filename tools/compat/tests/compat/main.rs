//! Checks the current code against the API and the stored data of the release. See the README.

mod api;
mod broker;
mod generate;
mod paths;
mod service;
mod snapshot;
mod stores;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// Longer than the 30 s that the stored retry waits.
const DEADLINE: Duration = Duration::from_secs(90);

fn released(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(name)
}
