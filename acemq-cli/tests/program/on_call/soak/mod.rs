//! The longest tests. Only `./test --all` runs them.

mod interrupted;
mod managed;
pub(super) mod policies;

use super::*;
