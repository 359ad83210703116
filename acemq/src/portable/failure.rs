//! Errors of the database, and the causes that spare a handler's attempt.

use std::{error::Error as StdError, fmt, iter::successors, sync::Arc};

use super::connection::Connection;
use crate::error::{BoxError, Error, ErrorKind, chain};

/// Why a call failed through no fault of its statement. It is the source of an [`Error`], because
/// only sources can be downcast after a `?` into `anyhow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Contention,
    Lost,
    InDoubt,
}

impl Fault {
    pub(super) fn of(error: &(dyn StdError + 'static)) -> Option<Self> {
        successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref().copied())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Contention => "it conflicts with another transaction",
            Self::Lost => "the connection was lost",
            Self::InDoubt => "the database has not confirmed the commit",
        })
    }
}

impl StdError for Fault {}

/// A failed call, before its operation is named.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    cause: Arc<dyn StdError + Send + Sync>,
    pub(super) fault: Option<Fault>,
}

impl Failure {
    pub(super) fn new(cause: impl Into<BoxError>) -> Self {
        Self { cause: cause.into().into(), fault: None }
    }

    pub(super) fn of_client<C: Connection>(error: C::Error) -> Self {
        let fault = C::is_contention(&error).then_some(Fault::Contention);
        Self { fault, ..Self::new(error) }
    }

    pub(super) fn lost(self) -> Self {
        Self { fault: Some(Fault::Lost), ..self }
    }

    pub(super) fn is_contention(&self) -> bool {
        self.fault == Some(Fault::Contention)
    }

    pub(super) fn in_doubt(self) -> Error {
        let text = format!("cannot tell whether the transaction has committed: {self}");
        let error = Error::new(ErrorKind::InDoubt, text).with_shared_source(self.cause);
        error.with_hint(Fault::InDoubt)
    }

    pub(super) fn during(self, operation: &str) -> Error {
        let error = Error::new(ErrorKind::Store, format!("cannot {operation}: {self}"));
        let error = error.with_shared_source(self.cause);
        match self.fault {
            Some(fault) => error.with_hint(fault),
            None => error,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&chain(&*self.cause))
    }
}
