//! The longest tests. Only `./test --all` runs them.

mod broker;
mod ctl;
