//! A saga's steps, their functions and what those receive.

pub(super) mod context;
pub(super) mod default_retries;
pub(super) mod definition;
pub(super) mod input;
pub(super) mod step_fn;
