//! Tests that need a virtual host.

mod deploy;
