//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

mod delay_queues;
mod pipes;
mod stops;
mod table;

use super::*;
