//! The longest tests. Only `./test --all` runs them.

mod failover;

use super::*;
