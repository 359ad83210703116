//! A saga's steps, their functions and what those receive.
//!
//! The builder erases each function to one that takes and returns JSON, because that is what the journal
//! stores. A `Definition` is the list of those steps, and its fingerprint ties an instance to it.

pub(super) mod context;
mod default_retries;
pub(super) mod definition;
pub(super) mod input;
pub(super) mod step_fn;
