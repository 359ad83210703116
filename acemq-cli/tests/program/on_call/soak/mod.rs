//! The longest tests. Only `./test --all` runs them.

mod interrupted;
mod managed;
mod policies;

use super::*;
