//! A command's error, with its exit code and advice.

use std::{error::Error as _, io};

use acemq::{ErrorDetail, ErrorKind};
use sqlx::{error::DatabaseError, mysql::MySqlDatabaseError};

use crate::exit::Exit;

/// The result of a command.
pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

/// Why a command failed.
#[derive(Debug)]
pub(crate) struct Failure {
    exit: Exit,
    /// In lower case, without a full stop. `None` exits silently.
    text: Option<String>,
    causes: Vec<String>,
    help: Option<String>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, text: impl Into<String>) -> Self {
        Self { exit, text: Some(text.into()), causes: Vec::new(), help: None }
    }

    /// An error in the arguments or in a file.
    pub(crate) fn usage(text: impl Into<String>) -> Self {
        Self::new(Exit::Usage, text)
    }

    pub(crate) fn interrupted() -> Self {
        Self::new(Exit::Interrupted, "interrupted before completion")
    }

    /// Standard output was closed, as by `acemq … | head -1`. Exits silently with 0.
    pub(crate) fn broken_pipe() -> Self {
        Self { exit: Exit::Done, text: None, causes: Vec::new(), help: None }
    }

    /// Sets the advice, unless there is some already.
    #[must_use]
    pub(crate) fn help(mut self, help: impl Into<String>) -> Self {
        self.help.get_or_insert_with(|| help.into());
        self
    }

    /// Appends to the advice.
    #[must_use]
    pub(crate) fn also(mut self, help: &str) -> Self {
        self.help = Some(match self.help {
            Some(first) => format!("{first}; {help}"),
            None => help.to_owned(),
        });
        self
    }

    /// Changes the exit code.
    #[must_use]
    pub(crate) fn exit_as(mut self, exit: Exit) -> Self {
        self.exit = exit;
        self
    }

    /// Prefixes the text with the operation that failed.
    #[must_use]
    pub(crate) fn during(mut self, what: impl AsRef<str>) -> Self {
        self.text = self.text.map(|text| format!("{}: {text}", what.as_ref()));
        self
    }

    pub(crate) fn text(&self) -> &str {
        self.text.as_deref().unwrap_or_default()
    }

    pub(crate) fn advice(&self) -> Option<&str> {
        self.help.as_deref()
    }

    pub(crate) fn causes(&self) -> &[String] {
        &self.causes
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.text.is_none()
    }

    pub(crate) fn exit(&self) -> Exit {
        self.exit
    }
}

/// Ignores a closed pipe when printing a report, so that the work continues and decides the exit
/// code.
pub(crate) fn ignore_broken_pipe(printed: Result) -> Result {
    match printed {
        Err(Failure { exit: Exit::Done, .. }) => Ok(()),
        printed => printed,
    }
}

impl From<acemq::Error> for Failure {
    fn from(error: acemq::Error) -> Self {
        let mut failure = Self::new(Exit::of(error.kind()), error.to_string());
        let mut next = error.source();
        while let Some(cause) = next {
            let text = cause.to_string();
            // Some errors already quote their cause.
            if !failure
                .causes
                .last()
                .or(failure.text.as_ref())
                .is_some_and(|said| said.contains(&text))
            {
                failure.causes.push(text);
            }
            next = cause.source();
        }
        if is_lost(&error) {
            return failure.exit_as(Exit::Unreachable).help(
                "check that the database is running, and run it again; a change that was sent may \
                 have taken effect",
            );
        }
        match help(&error) {
            Some(help) => failure.help(help),
            None => failure,
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::broken_pipe(),
            _ => Self::new(Exit::Failed, error.to_string()),
        }
    }
}

/// Whether a store failed because its server was unreachable or closed the connection.
pub(crate) fn is_lost(error: &acemq::Error) -> bool {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        // A command has its pool to itself, which times out only when it cannot connect.
        Some(sqlx::Error::Io(_) | sqlx::Error::Tls(_) | sqlx::Error::PoolTimedOut) => true,
        Some(sqlx::Error::Database(refusal)) => is_disconnect(&**refusal),
        _ => false,
    }
}

/// Why a database [`is_lost`]. The library would also advise a larger pool, which no flag sets.
pub(crate) fn why_lost(error: &acemq::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(sqlx::Error::PoolTimedOut) => "it accepts no connection".to_owned(),
        _ => error.to_string(),
    }
}

pub(crate) fn is_disconnect(refusal: &dyn DatabaseError) -> bool {
    match refusal.try_downcast_ref::<MySqlDatabaseError>() {
        // ER_SERVER_SHUTDOWN, ER_CONNECTION_KILLED
        Some(refusal) => matches!(refusal.number(), 1053 | 1927),
        // connection_failure, admin_shutdown, crash_shutdown, cannot_connect_now
        None => matches!(refusal.code().as_deref(), Some("08006" | "57P01" | "57P02" | "57P03")),
    }
}

/// CLI-specific advice for a library error.
fn help(error: &acemq::Error) -> Option<&'static str> {
    Some(match error.kind() {
        ErrorKind::Authentication => {
            "check the user and password, and that the user may connect from this host"
        }
        ErrorKind::Blocked => "the broker is low on memory or disk: see `rabbitmqctl status`",
        ErrorKind::Connect => {
            "check the URL and that the server is running; `acemq doctor` runs more checks"
        }
        ErrorKind::Refused => "grant this user the permission, or connect as another user",
        ErrorKind::Tls if error.detail() != Some(ErrorDetail::UnusableCertificate) => {
            "pass the server's CA certificate with --ca FILE"
        }
        ErrorKind::TooLarge if error.detail() == Some(ErrorDetail::BodyTooLarge) => {
            "put the payload into a claim-check store, or raise the broker's max_message_size and \
             pass it as --max-message-size"
        }
        _ => return None,
    })
}
