//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

mod balancing;
mod rights;

use super::*;
