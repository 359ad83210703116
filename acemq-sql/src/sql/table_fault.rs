//! The cause of an error that a table's DDL would fix.

use std::fmt;

use acemq::{Error, ErrorKind};

/// A table is missing or incompatible. It displays without the DDL that its error suggests.
///
/// For the CLI; not part of the public API.
#[derive(Debug)]
pub struct TableFault(String);

impl TableFault {
    /// Returns the cause of `error`, if it is this one.
    #[must_use]
    pub fn of(error: &Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    pub(super) fn error(kind: ErrorKind, fault: String, fix: &str) -> Error {
        Error::new(kind, format!("{fault}; {fix}")).with_quoted_source(Self(fault))
    }
}

impl fmt::Display for TableFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TableFault {}
