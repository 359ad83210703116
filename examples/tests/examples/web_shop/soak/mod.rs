//! The longest tests. Only `./test --all` runs them.

mod replicas;

use super::*;
