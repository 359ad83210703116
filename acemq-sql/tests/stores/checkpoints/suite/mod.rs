//! Checkpoint tests that apply to every database.

mod places;
mod projecting;
mod tables;

use super::database::{self, Checkpoints, Database, Db};
