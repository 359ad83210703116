//! Checkpoint tests that apply to every database.

mod batches;
mod fencing;
mod ledger;
mod lost_commits;
mod places;
mod projecting;
mod restarted;
mod tables;

use super::database::{self, Checkpoints, Database, Db};
