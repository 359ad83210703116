//! The longest tests. Only `./test --all` runs them.

mod deployments;

use super::*;
