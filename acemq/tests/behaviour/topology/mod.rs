//! Planning and declaring topologies.

mod existing;
mod limits;
mod planning;
mod retries;
mod routing;
