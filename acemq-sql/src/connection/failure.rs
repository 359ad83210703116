//! Maps database errors to acemq errors.

use acemq::{Error, ErrorKind};
use sqlx::error::DatabaseError;

#[cfg(feature = "_postgres")]
use super::bridge::{NoTransaction, Refusal};
use crate::database::{
    DialectOf,
    fault::Retryable,
    transaction::{Fault, TransactionDialect as _},
};

/// The file, its directory or the connection is read-only: the primary code and its extended ones.
const SQLITE_READONLY: [&str; 7] = ["8", "264", "520", "776", "1032", "1288", "1544"];
/// The file is not a database.
const SQLITE_NOTADB: &str = "26";

/// Converts a database error. `context` returns the start of the message, such as "cannot claim
/// records".
pub(crate) fn failed(context: impl FnOnce() -> String) -> impl FnOnce(sqlx::Error) -> Error {
    move |cause| error(&context(), cause, &|_| None)
}

/// Like [`failed`], and names the table `privileges` that the operation needs if it is refused.
pub(crate) fn failed_needing(
    privileges: &'static str,
    context: impl FnOnce() -> String,
) -> impl FnOnce(sqlx::Error) -> Error {
    let advice = move |kind| {
        (kind == ErrorKind::Refused).then(|| format!("the user needs {privileges} on the table"))
    };
    move |cause| error(&context(), cause, &advice)
}

/// Like [`failed_needing`], in a transaction whose schema or role the application may have changed.
pub(crate) fn failed_in_transaction(
    privileges: &'static str,
    context: impl FnOnce() -> String,
) -> impl FnOnce(sqlx::Error) -> Error {
    let advice = move |kind| match kind {
        ErrorKind::Refused => Some(format!(
            "the user needs {privileges} on the table, as does a role that the transaction sets"
        )),
        ErrorKind::NotFound => Some(
            "if the transaction changes its search_path or database, set the store's `schema`"
                .to_owned(),
        ),
        _ => None,
    };
    move |cause| error(&context(), cause, &advice)
}

/// `advice` is not generic, because this function would be compiled again for every statement.
fn error(context: &str, cause: sqlx::Error, advice: &dyn Fn(ErrorKind) -> Option<String>) -> Error {
    if let Some((kind, what)) = explained(&cause) {
        return Error::new(kind, format!("{context}: {what}")).with_source(cause);
    }
    let mut text = format!("{context}: {cause}");
    let Some(refusal) = cause.as_database_error() else {
        return Error::new(ErrorKind::Store, text).with_quoted_source(cause);
    };
    // sqlx appends a line number from PostgreSQL's source code to the message.
    if let Some(start) = text.rfind(refusal.message()) {
        text.truncate(start + refusal.message().len());
    }
    let kind = kind(refusal);
    // SQLite has no privileges.
    if let Some(advice) = advice(kind).filter(|_| !is_read_only_file(refusal)) {
        text = format!("{text}; {advice}");
    }
    let error = match fault(refusal) {
        Some(fault) => Error::new(kind, text).with_hint(Retryable(fault)),
        None => Error::new(kind, text),
    };
    error.with_quoted_source(cause)
}

fn is_read_only_file(error: &dyn DatabaseError) -> bool {
    error.code().is_some_and(|code| SQLITE_READONLY.contains(&&*code))
}

/// The effect of a refusal that is no fault of its statement. Each dialect knows only its own errors.
fn fault(refusal: &dyn DatabaseError) -> Option<Fault> {
    let faults = [
        #[cfg(feature = "_mysql")]
        DialectOf::<sqlx::MySql>::refusal(refusal),
        #[cfg(feature = "_postgres")]
        DialectOf::<sqlx::Postgres>::refusal(refusal),
        #[cfg(feature = "sqlite")]
        DialectOf::<sqlx::Sqlite>::refusal(refusal),
    ];
    faults.into_iter().find(|fault| *fault != Fault::Other)
}

/// The errors whose own text does not name the fix.
fn explained(error: &sqlx::Error) -> Option<(ErrorKind, &'static str)> {
    Some(match error {
        sqlx::Error::PoolTimedOut => (
            ErrorKind::Store,
            "timed out waiting for a pool connection; check that the database is reachable and \
             the pool is large enough",
        ),
        sqlx::Error::Configuration(cause) if cause.to_string().contains("`mysql-rsa`") => (
            ErrorKind::Authentication,
            "MySQL's caching_sha2_password needs TLS; remove ssl-mode=disabled from the URL and \
             enable TLS on the server, or enable sqlx's `mysql-rsa` feature",
        ),
        sqlx::Error::Database(refusal) if refusal.message().contains("extra_float_digits") => (
            ErrorKind::Config,
            "the pooler rejects a startup parameter of sqlx; set `ignore_startup_parameters = \
             extra_float_digits` in PgBouncer, or PgConnectOptions::extra_float_digits(None)",
        ),
        sqlx::Error::Database(refusal) if refusal.message().contains("statement pooling") => (
            ErrorKind::Config,
            "the pooler allows no transactions; set its pool_mode to transaction or session",
        ),
        #[cfg(feature = "_postgres")]
        sqlx::Error::Configuration(cause) if cause.is::<NoTransaction>() => (
            ErrorKind::Unsupported,
            "a write outside a PostgreSQL transaction would commit by itself; begin one first",
        ),
        _ => return None,
    })
}

/// Distinguishes errors that need an operator from transient ones, which are `Store`.
fn kind(error: &dyn DatabaseError) -> ErrorKind {
    #[cfg(feature = "_mysql")]
    if let Some(error) = error.try_downcast_ref::<sqlx::mysql::MySqlDatabaseError>() {
        // https://mariadb.com/docs/server/reference/error-codes/mariadb-error-code-reference
        return match error.number() {
            // ER_ACCESS_DENIED_ERROR, ER_ACCESS_DENIED_NO_PASSWORD_ERROR, ER_HOST_NOT_PRIVILEGED,
            // an expired password (twice), a locked account (MySQL, MariaDB), and a disabled
            // login plugin, which MySQL 8.4 also reports for some unknown users
            1045 | 1698 | 1130 | 1820 | 1862 | 3118 | 4151 | 1524 => ErrorKind::Authentication,
            // ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_COLUMNACCESS_DENIED_ERROR
            1044 | 1142 | 1143 => ErrorKind::Refused,
            // ER_BAD_DB_ERROR, ER_NO_SUCH_TABLE
            1049 | 1146 => ErrorKind::NotFound,
            _ => ErrorKind::Store,
        };
    }
    #[cfg(feature = "_postgres")]
    if error.try_downcast_ref::<sqlx::postgres::PgDatabaseError>().is_some()
        || error.try_downcast_ref::<Refusal>().is_some()
    {
        // https://www.postgresql.org/docs/current/errcodes-appendix.html
        return match error.code().as_deref() {
            // invalid_authorization_specification, invalid_password
            Some("28000" | "28P01") => ErrorKind::Authentication,
            // insufficient_privilege
            Some("42501") => ErrorKind::Refused,
            // untranslatable_character: U+0000 in a jsonb column
            Some("22P05") => ErrorKind::Encode,
            // invalid_catalog_name, invalid_schema_name, undefined_table
            Some("3D000" | "3F000" | "42P01") => ErrorKind::NotFound,
            _ => ErrorKind::Store,
        };
    }
    // SQLite has no error code for a missing table.
    if error.message().starts_with("no such table") {
        ErrorKind::NotFound
    } else if is_read_only_file(error) {
        ErrorKind::Refused
    } else if error.code().as_deref() == Some(SQLITE_NOTADB) {
        ErrorKind::Config
    } else {
        ErrorKind::Store
    }
}
