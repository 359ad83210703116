//! The connection pool.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};

use super::{
    connection::{Connection, Control, Value},
    failure::Failure,
    worker::{Connect, Permit, Worker},
};
use crate::util::sync::Mutex;

/// A connection that was idle for longer is tested before its next use.
const TRUSTED_FOR: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Rows = Vec<Vec<String>>;

pub(super) struct Pool<C> {
    pub(super) connect: Connect<C>,
    pub(super) size: usize,
    permits: Arc<Semaphore>,
    /// The most recently used connection is last.
    idle: Mutex<Vec<(Worker<C>, Instant)>>,
}

/// A borrowed connection. Dropping it closes it, so that no open transaction returns to the pool.
pub(super) struct Session<C> {
    worker: Worker<C>,
    pool: Arc<Pool<C>>,
    permit: Permit,
    timeout: Duration,
}

impl<C: Connection> Pool<C> {
    pub(super) fn new(connect: Connect<C>, size: usize) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(size));
        Arc::new(Self { connect, size, permits, idle: Mutex::default() })
    }

    pub(super) async fn acquire(self: &Arc<Self>, limit: Duration) -> Result<Session<C>, Failure> {
        let Ok(Ok(permit)) = timeout(limit, Arc::clone(&self.permits).acquire_owned()).await else {
            return Err(Failure::new(format!(
                "no connection became free within {limit:?}; raise `max_connections` above {}",
                self.size
            )));
        };
        let permit = Arc::new(permit);
        let worker = match self.reuse(&permit, limit).await {
            Some(worker) => worker,
            None => Worker::open(Arc::clone(&self.connect), Arc::clone(&permit), limit).await?,
        };
        Ok(Session { worker, pool: Arc::clone(self), permit, timeout: limit })
    }

    async fn reuse(&self, permit: &Permit, limit: Duration) -> Option<Worker<C>> {
        let (worker, since) = self.idle.lock().pop()?;
        // Not every database has `SELECT 1`.
        let ping = async |connection: &mut C| {
            connection.control(Control::Begin).await?;
            connection.control(Control::Rollback).await
        };
        if since.elapsed() > TRUSTED_FOR {
            worker.call(Arc::clone(permit), limit.min(PING_TIMEOUT), ping).await.ok()?;
        }
        Some(worker)
    }
}

impl<C: Connection> Session<C> {
    pub(super) async fn call<T: Send + 'static>(
        &self,
        call: impl AsyncFnOnce(&mut C) -> Result<T, C::Error> + Send + 'static,
    ) -> Result<T, Failure> {
        self.worker.call(Arc::clone(&self.permit), self.timeout, call).await
    }

    pub(super) async fn execute(&self, sql: &str, values: &[Value]) -> Result<u64, Failure> {
        let sql = sql.to_owned();
        let values = values.to_vec();
        self.call(async move |connection| connection.execute(&sql, &values).await).await
    }

    pub(super) async fn query(&self, sql: &str, values: &[Value]) -> Result<Rows, Failure> {
        let sql = sql.to_owned();
        let values = values.to_vec();
        self.call(async move |connection| connection.query(&sql, &values).await).await
    }

    pub(super) async fn control(&self, control: Control) -> Result<(), Failure> {
        self.call(async move |connection| connection.control(control).await).await
    }

    pub(super) fn check_open(&self) -> Result<(), Failure> {
        self.worker.check_open()
    }

    /// Closes the idle connections too, because they lead to the same server.
    pub(super) fn close_all(self) {
        self.pool.idle.lock().clear();
    }

    /// Returns the connection to the pool. It must have no open transaction.
    pub(super) fn release(self) {
        self.pool.idle.lock().push((self.worker, Instant::now()));
    }
}
