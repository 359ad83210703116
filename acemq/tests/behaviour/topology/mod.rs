//! Planning and declaring topologies.

mod existing;
mod foreign;
mod limits;
mod planning;
mod recovery;
mod removed;
mod retries;
mod routing;
mod slow;
