//! Text search in dead letters, outbox records and saga instances, for the CLI and the console.
//!
//! A [`Term`] is matched against the [`Fields`] of one message, record or instance. Both sides are
//! folded first, so case and JSON layout make no difference. The databases only list rows through
//! their indexes, and all matching happens here.

mod fields;
mod stores;
mod term;

pub(crate) use self::{
    fields::{Fields, readable_body, unreadable_note, unwrapped},
    stores::{SCANNED, sagas, stuck_records},
    term::{Fit, Match, Term},
};
