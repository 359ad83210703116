//! Read-only queries for the CLI. Not part of the stable API.
//!
//! Every statement follows an existing index, takes no row lock, and has a timeout. All but
//! [`SagaSearch::tallies`] have a row limit.
//! A text search only selects candidates. The caller decodes and matches them.

mod inbox;
mod outbox;
mod sagas;
mod searched;

pub use self::{
    inbox::{InboxSearch, Key, inbox},
    outbox::{Description, Needle, OutboxSearch, Record, outbox},
    sagas::{SagaSearch, Tally, sagas},
    searched::{Candidates, Query, Window},
};
