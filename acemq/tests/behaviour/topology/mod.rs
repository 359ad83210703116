//! Planning and declaring topologies.

mod existing;
mod limits;
mod planning;
mod recovery;
mod retries;
mod routing;
