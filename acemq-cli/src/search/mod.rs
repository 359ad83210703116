//! Text search in dead letters, outbox records and saga instances, for the CLI and the console.

mod fields;
mod stores;
mod term;

pub(crate) use self::{
    fields::{Fields, readable_body, unreadable_note, unwrapped},
    stores::{SCANNED, sagas, stuck_records},
    term::{Fit, Match, Term},
};
