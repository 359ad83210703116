//! The longest tests. Only `./test --all` runs them.

mod amqp_1_0;
mod clusters;
mod interrupted;
mod managed;
pub(super) mod policies;

use super::*;
