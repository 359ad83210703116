//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

mod early_end;
mod gaps;
mod losses;
mod recovering;

use super::*;
