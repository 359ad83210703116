//! The longest tests. Only `./test --all` runs them.

mod states;

use super::*;
