//! What the program ends with: one list of exit codes for all commands.

use std::process::ExitCode;

use acemq::ErrorKind;

/// How a run ended. Scripts depend on the numbers: they are listed in docs/reference/cli.md, and never change
/// their meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// What was asked for is done.
    Done = 0,
    /// It failed, for a reason that has no number of its own.
    Failed = 1,
    /// The command line, a file or a setting cannot be used as it is.
    Usage = 2,
    /// The broker or the database cannot be reached.
    Unreachable = 3,
    /// The broker or the database refused the login or the access.
    Refused = 4,
    /// A queue, exchange, table or message that does not exist; a message that no queue is bound for.
    NotFound = 5,
    /// The time ran out before it was done.
    TimedOut = 6,
    /// Ctrl-C or SIGTERM came before it was done.
    Interrupted = 130,
}

impl Exit {
    /// The end that an error of the library leads to.
    pub(crate) fn of(kind: ErrorKind) -> Self {
        match kind {
            ErrorKind::Config | ErrorKind::Encode => Self::Usage,
            ErrorKind::Blocked | ErrorKind::Connect | ErrorKind::Lost | ErrorKind::Tls => {
                Self::Unreachable
            }
            ErrorKind::Authentication | ErrorKind::Refused => Self::Refused,
            ErrorKind::NotFound | ErrorKind::Unroutable => Self::NotFound,
            ErrorKind::Timeout => Self::TimedOut,
            _ => Self::Failed,
        }
    }

    /// Its name in the JSON form of an error.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Failed => "failed",
            Self::Usage => "usage",
            Self::Unreachable => "unreachable",
            Self::Refused => "refused",
            Self::NotFound => "not-found",
            Self::TimedOut => "timed-out",
            Self::Interrupted => "interrupted",
        }
    }

    pub(crate) const fn code(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
