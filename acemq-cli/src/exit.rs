//! The exit codes of all commands.
//!
//! A closed output pipe and a stopped `--follow` are successes. A closed pipe does not stop
//! `publish`, `topology` or `relay`.

use std::process::ExitCode;

use acemq::ErrorKind;

/// Scripts depend on these numbers, so their meanings never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// Success.
    Done = 0,
    /// Any failure without a more specific code.
    Failed = 1,
    /// Invalid arguments, file or setting.
    Usage = 2,
    /// The broker or the database cannot be reached.
    Unreachable = 3,
    /// The broker or the database refused the credentials or the access.
    Refused = 4,
    /// A queue, exchange, table or message does not exist, or a message is unroutable.
    NotFound = 5,
    /// A timeout expired.
    TimedOut = 6,
    /// Ctrl-C, SIGTERM or SIGHUP interrupted the command.
    Interrupted = 130,
}

impl Exit {
    /// The exit code for a library error.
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
