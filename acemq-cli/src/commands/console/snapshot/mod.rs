//! A searchable copy of one dead-letter queue.
//!
//! It is a temporary SQLite database, which SQLite deletes even if the process is killed. The queue
//! stays the source of truth: an action takes only messages that it finds there by fingerprint.

mod index;
mod letter;
mod selection;
mod summary;
mod table;

pub(super) use self::{
    letter::{Letter, SEARCHED, Stored, id_of},
    selection::{Cursor, Period, Selection, Sort},
    summary::{Cause, Causes, Summary},
    table::{PAGE, Snapshot},
};
