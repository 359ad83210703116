//! The longest tests. Only `./test --all` runs them.

mod queue_expiry;

use super::*;
