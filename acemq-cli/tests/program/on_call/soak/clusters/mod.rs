//! A node that loses its majority, as `docs/operations/clusters.md` describes it.

mod script;
mod service;
mod split;
