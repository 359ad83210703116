//! A table that the checks read, and the finding if they cannot.

use acemq::ErrorKind;
use acemq_sql::TableFault;

use super::finding::{Finding, Status};
use crate::{database::TableArguments, exit::Exit, failure::Failure};

/// A table to check.
pub(crate) struct Table<'a> {
    pub(crate) name: &'a str,
    /// Whether the user named it, so that it must exist.
    pub(super) is_named: bool,
    /// The flags that select it in a suggested command.
    pub(super) flags: Vec<&'a str>,
}

impl Table<'_> {
    pub(crate) fn place(&self) -> TableArguments {
        match self.name.split_once('.') {
            Some((schema, name)) => {
                TableArguments { table: Some(name.into()), schema: Some(schema.into()) }
            }
            None => TableArguments { table: Some(self.name.into()), schema: None },
        }
    }

    pub(super) fn failed(&self, check: &'static str, error: acemq::Error) -> Finding {
        if error.kind() == ErrorKind::NotFound && !self.is_named {
            return Status::Unknown
                .of(check, format!("table {} is missing or hidden from this user", self.name));
        }
        let failure = match TableFault::of(&error) {
            Some(fault) => Failure::new(Exit::of(error.kind()), fault.to_string())
                .help("check the URL and table name, and that the migrations have run"),
            None => error.into(),
        };
        Finding::failed(check, failure).about(self.name)
    }
}
