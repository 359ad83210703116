//! Tests that are slow, or need a private server or another program. `./test --ci` runs them.

mod delivering;
mod durability;
mod time;
mod undelivered;
