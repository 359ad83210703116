//! Tests that need a virtual host or a broker of their own.

mod provisioned;
mod recovery;
