//! The relay's leader lock, held by a database session.
//!
//! It uses a dedicated connection. A pooled one could exhaust a pool of size 1, or carry the lock
//! over to its next user.

use std::{io, time::Duration};

use acemq::RelayLock;
use sqlx::{Connection, Pool};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use crate::{
    database::{Dialect, DialectOf, SqlDatabase},
    outbox::ASK,
    statement::Statement,
};

/// How often the connection that holds the lock is looked at, and how long it may take to answer.
const LOOK: Duration = Duration::from_secs(1);
const ANSWER: Duration = Duration::from_secs(5);

/// After so many seconds of silence the server is to end the session, which frees the lock: a host
/// that is cut off, or loses its power, takes no leave. A holder that is cut off knows it before.
pub(crate) const SILENCE: u64 = 10;

/// The statements of a lock. `take` and `keep` end with a row of two flags: whether the lock is
/// held, and whether the server is read-only.
pub(crate) struct LockSql {
    pub(crate) take: Statement,
    pub(crate) keep: Statement,
    /// Undoes a `take`, whether or not it got the lock.
    pub(crate) release: Statement,
}

/// Takes the lock, or returns `None` if another relay holds it for all of `wait`.
pub(crate) async fn by_session<DB: SqlDatabase>(
    pool: &Pool<DB>,
    sql: LockSql,
    wait: Duration,
) -> sqlx::Result<Option<RelayLock>> {
    let deadline = Instant::now() + wait;
    let mut connection = DB::Connection::connect_with(&pool.connect_options()).await?;
    loop {
        if holds::<DB>(&mut connection, &sql.take).await? {
            return Ok(Some(RelayLock::with_release(|release| {
                hold::<DB>(connection, sql, release)
            })));
        }
        DialectOf::<DB>::run(&mut connection, sql.release.clone()).await?;
        if Instant::now() >= deadline {
            // The server frees what a session holds when it sees the end of it; waiting for the
            // farewell to be sent would gain nothing.
            return Ok(None);
        }
        sleep(ASK.min(deadline - Instant::now())).await;
    }
}

/// Keeps the session until the lock is lost or released.
async fn hold<DB: SqlDatabase>(
    mut connection: DB::Connection,
    sql: LockSql,
    release: oneshot::Receiver<()>,
) {
    tokio::select! {
        () = heartbeat::<DB>(&mut connection, &sql.keep) => return,
        _ = release => {}
    }
    // The server notices a closed connection only later, so the next relay could find the lock
    // still held. If this fails, closing the connection frees it.
    let _ = timeout(ANSWER, async {
        DialectOf::<DB>::run(&mut connection, sql.release).await?;
        connection.close().await
    })
    .await;
}

/// Returns when the lock is lost.
async fn heartbeat<DB: SqlDatabase>(connection: &mut DB::Connection, keep: &Statement) {
    loop {
        sleep(LOOK).await;
        if !matches!(timeout(ANSWER, holds::<DB>(connection, keep)).await, Ok(Ok(true))) {
            return;
        }
    }
}

/// Fails on a read-only server, because a lock on a former primary excludes no other relay.
async fn holds<DB: SqlDatabase>(
    connection: &mut DB::Connection,
    statement: &Statement,
) -> sqlx::Result<bool> {
    let rows = DialectOf::<DB>::fetch(connection, statement.clone()).await?;
    let flag =
        |column| rows.last().and_then(|row| DialectOf::<DB>::integer(row, column)) == Some(1);
    if flag(1) {
        return Err(io::Error::other("the server is read-only; waiting for a primary").into());
    }
    Ok(flag(0))
}
