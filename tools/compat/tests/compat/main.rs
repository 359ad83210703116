//! Checks the current code against the API and the stored data of the releases. See the README.

mod api;
mod broker;
mod couriers;
mod on_demand;
mod own_commit;
mod parcels;
mod paths;
mod portable;
mod round;
mod saga_worker;
mod service;
mod snapshot;
mod stores;
mod visits;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// Longer than the 30 s that the stored retry waits.
const DEADLINE: Duration = Duration::from_secs(90);

/// The commits of the releases.
const FIRST: &str = "dc9b3bb";
const SECOND: &str = "f69e564";
const THIRD: &str = "11e4b77";
const FOURTH: &str = "c7b16ed";
const FIFTH: &str = "4076cc45";
const SIXTH: &str = "b6ffca6a";
const SEVENTH: &str = "5b9af1f5";
const EIGHTH: &str = "c33b479a";

fn released(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(release).join(name)
}
