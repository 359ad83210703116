//! Acquiring and releasing pool connections, any of which may have gone silent.
//!
//! sqlx pings a connection at both points. On acquire, each silent connection costs the whole
//! acquire timeout. On release the ping has no timeout, so the pool loses that slot for good.
//!
//! A connection that goes silent is replaced after 5 s if it was idle, and after 30 s during one of acemq's own
//! statements.
//!
//! An acquire that has begun to connect also ignores the connections that become idle, for its whole timeout if
//! the server is full. So a further attempt overtakes it.

use std::{
    ops::{Deref, DerefMut},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::select_all, stream::FuturesUnordered};
use sqlx::{Pool, pool::PoolConnection};
use tokio::{
    runtime::Handle,
    time::{Instant, timeout, timeout_at},
};

use super::pool_state::PoolState;
use crate::database::{DialectOf, SqlDatabase, limits::TransactionLimits as _};

/// A connection that takes longer to answer a ping is suspected to be silent.
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a waiting acquire looks for an idle connection. sqlx does not announce one.
const IDLE_CHECK: Duration = Duration::from_millis(100);

/// A connection that returns to its pool when dropped, or is closed if it is silent.
pub(crate) struct Pooled<DB: SqlDatabase> {
    pool: Pool<DB>,
    connection: PoolConnection<DB>,
    acquired: Instant,
    close_on_drop: bool,
}

impl<DB: SqlDatabase> Pooled<DB> {
    pub(crate) async fn acquire(pool: &Pool<DB>) -> sqlx::Result<Self> {
        // Boxed, or its deeply nested future could exceed the recursion limit of the caller's crate.
        if !DialectOf::<DB>::IS_REMOTE {
            return Ok(Self::new(pool, pool.acquire().boxed().await?));
        }
        let state = PoolState::of(pool);
        let _ = timeout(PING_TIMEOUT, until_idle_or_connected(pool, &state)).await;
        let patient = || pool.acquire().map(Some).boxed();
        // It may meet a silent connection too, or have to connect after all.
        let brief = || {
            let attempt = timeout(PING_TIMEOUT, pool.acquire());
            attempt.map(|acquired| acquired.ok().filter(Result::is_ok)).boxed()
        };
        let suspect_at = Instant::now() + PING_TIMEOUT;
        let mut has_pinged = false;
        // The first attempt keeps running, because it may only be waiting for its turn.
        let mut attempts = vec![patient()];
        let connection = loop {
            // `FuturesUnordered` would wake this task, and another thread, once more for each poll.
            let first = select_all(&mut attempts).map(|(acquired, index, _)| (acquired, index));
            match timeout(IDLE_CHECK, first).await {
                Ok((acquired, index)) => {
                    drop(attempts.remove(index));
                    if let Some(acquired) = acquired {
                        break acquired?;
                    }
                }
                Err(_) if !has_pinged && Instant::now() >= suspect_at => {
                    has_pinged = true;
                    Self::ping_idle(pool);
                    attempts.push(patient());
                }
                Err(_) if pool.num_idle() > 0 => attempts.push(brief()),
                Err(_) => {}
            }
        };
        if !attempts.is_empty() {
            // Dropping them would close their connections, so the pool of a distant server could not grow.
            let (pool, overtaken) = (pool.clone(), Arc::clone(&state.overtaken));
            tokio::spawn(timeout_at(suspect_at, async move {
                let _overtaken = overtaken;
                let mut attempts = FuturesUnordered::from_iter(attempts);
                while let Some(acquired) = attempts.next().await {
                    drop(acquired.and_then(Result::ok).map(|late| Self::new(&pool, late)));
                }
            }));
        }
        Ok(Self::new(pool, connection))
    }

    /// Tests all idle connections at once, in the background, by releasing them again.
    pub(crate) fn ping_idle(pool: &Pool<DB>) {
        drop(Self::idle(pool));
    }

    /// Takes the pool's idle connections without testing them.
    pub(super) fn idle(pool: &Pool<DB>) -> Vec<Self> {
        let idle = (0..pool.num_idle()).map_while(|_| pool.try_acquire());
        idle.map(|connection| Self::new(pool, connection)).collect()
    }

    fn new(pool: &Pool<DB>, connection: PoolConnection<DB>) -> Self {
        Self { pool: pool.clone(), connection, acquired: Instant::now(), close_on_drop: false }
    }

    pub(crate) fn set_close_on_drop(&mut self, close: bool) {
        self.close_on_drop = close;
    }

    pub(crate) fn pool(&self) -> &Pool<DB> {
        &self.pool
    }

    /// Waits until a cancelled statement has ended, or the connection turns out to be silent.
    pub(crate) async fn drain(&mut self) {
        let ping = sqlx::Connection::ping(&mut *self.connection);
        unless_silent(&self.pool, self.acquired, ping).await;
    }
}

/// While an overtaken attempt is still connecting, a further one would be as slow.
async fn until_idle_or_connected<DB: SqlDatabase>(pool: &Pool<DB>, state: &PoolState) {
    loop {
        let released = state.released.notified();
        if pool.num_idle() > 0 || Arc::strong_count(&state.overtaken) == 1 {
            return;
        }
        let _ = timeout(IDLE_CHECK, released).await;
    }
}

/// Waits for a ping, for as long as a statement sent since `acquired` may be what delays it.
/// Closing that connection would let the pool replace a session that is still in use on the server.
async fn unless_silent<DB: SqlDatabase>(pool: &Pool<DB>, acquired: Instant, ping: impl Future) {
    let mut ping = pin!(ping);
    let released = Instant::now();
    while timeout(PING_TIMEOUT, &mut ping).await.is_err() {
        if pool.is_closed()
            || !Box::pin(DialectOf::<DB>::may_be_running(pool, acquired..released)).await
        {
            tracing::warn!("a database connection does not respond; closing it");
            return;
        }
    }
}

impl<DB: SqlDatabase> Deref for Pooled<DB> {
    type Target = DB::Connection;

    fn deref(&self) -> &DB::Connection {
        &self.connection
    }
}

impl<DB: SqlDatabase> DerefMut for Pooled<DB> {
    fn deref_mut(&mut self) -> &mut DB::Connection {
        &mut self.connection
    }
}

impl<DB: SqlDatabase> Drop for Pooled<DB> {
    fn drop(&mut self) {
        if self.close_on_drop {
            self.connection.close_on_drop();
        } else if DialectOf::<DB>::IS_REMOTE
            && let Ok(runtime) = Handle::try_current()
        {
            // This is the future that sqlx would spawn. Dropping it closes the connection.
            let release = self.connection.return_to_pool();
            let pool = self.pool.clone();
            let acquired = self.acquired;
            runtime.spawn(async move {
                unless_silent(&pool, acquired, release).await;
                PoolState::of(&pool).released.notify_waiters();
            });
        }
    }
}
