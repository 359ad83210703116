//! Bounds database calls, and tells a change that has failed from one that may have taken effect.

use std::time::Duration;

use acemq::ErrorKind;
use acemq_sql::TableFault;
use tokio::time::timeout;

use crate::{
    exit::Exit,
    failure::{Failure, Result, is_disconnect, is_lost, why_lost},
};

pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a change was not confirmed.
pub(super) enum ChangeError {
    /// It was not sent, or it was refused.
    Failed(Failure),
    /// It may have been sent, and the server may still carry it out.
    InDoubt(Failure),
}

impl<E: Into<Failure>> From<E> for ChangeError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// Bounds a read, and leaves the `CREATE TABLE` statement out of its error.
pub(super) async fn bounded_call<T>(call: impl Future<Output = acemq::Result<T>>) -> Result<T> {
    timeout(CALL_TIMEOUT, call).await.map_err(|_elapsed| timed_out())?.map_err(explained)
}

/// The same for a write.
pub(super) async fn bounded_change<T>(
    call: impl Future<Output = acemq::Result<T>>,
) -> std::result::Result<T, ChangeError> {
    match timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) if is_unanswered(&error) => Err(ChangeError::InDoubt(explained(error))),
        Ok(Err(error)) => Err(ChangeError::Failed(explained(error))),
        Err(_elapsed) => Err(ChangeError::InDoubt(timed_out())),
    }
}

fn is_unanswered(error: &acemq::Error) -> bool {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(sqlx::Error::Database(refusal)) => is_disconnect(&**refusal),
        Some(sqlx::Error::PoolTimedOut) => false,
        Some(_) => true,
        // The library's own timeout has no cause.
        None => matches!(error.kind(), ErrorKind::Store | ErrorKind::Timeout),
    }
}

fn timed_out() -> Failure {
    Failure::new(Exit::TimedOut, format!("the database did not respond within {CALL_TIMEOUT:?}"))
        .help("check for a transaction that locks the table")
}

fn explained(error: acemq::Error) -> Failure {
    match TableFault::of(&error) {
        Some(fault) => Failure::new(Exit::of(error.kind()), fault.to_string())
            .help("check the database URL, or name the table with --outbox-table or --saga-table"),
        None if is_lost(&error) => {
            let text = format!("the database is unavailable: {}", why_lost(&error));
            Failure::new(Exit::Unreachable, text)
                .help("check that it is running; the console reconnects automatically")
        }
        None => error.into(),
    }
}
