//! Planning and declaring topologies.

mod existing;
mod foreign;
mod limits;
mod planning;
mod recovery;
mod retries;
mod routing;
