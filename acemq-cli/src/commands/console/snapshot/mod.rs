//! A searchable copy of one dead-letter queue.
//!
//! It is a temporary SQLite database, which SQLite deletes even if the process is killed. The queue
//! stays the source of truth: an action takes only messages that it finds there by fingerprint.
//!
//! A classic queue is read when the console first sees messages in it, and again when an outdated
//! snapshot is filtered or searched. A read fails if it may have missed messages, for example
//! beside another console, and the previous snapshot then stays. Of a body over 256 KiB, only the
//! first 64 KiB or less are kept.
//!
//! A snapshot is outdated once a sample of the queue's depth differs, and the pages then list its
//! reasons without counts. It goes unnoticed if another tool replays messages that all fail again
//! between two samples. Delay queues have no snapshots: each search reads them, and under
//! `--read-only` only the classic ones.
//!
//! The file is in `TMPDIR`, and a search covers the first 64 KiB of each body.

mod index;
mod letter;
mod selection;
mod summary;
mod table;

pub(super) use self::{
    letter::{Letter, SEARCHED, Stored, elide, id_of},
    selection::{Cursor, Period, Selection, Sort},
    summary::{Cause, Causes, Summary},
    table::{PAGE, Snapshot},
};
