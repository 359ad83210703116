//! The test suite that every [`Driver`] must pass, on a real PostgreSQL server.
//!
//! ```
//! # #[cfg(feature = "sea-orm-2")]
//! # async fn example(url: &str) -> acemq::Result<()> {
//! use acemq_sql::driver::conformance::Case;
//!
//! for case in Case::ALL {
//!     case.run(url, async |url| Ok(sea_orm::Database::connect(url).await?)).await?;
//! }
//! # Ok(()) }
//! ```

mod fixture;
mod handlers;
mod proxy;
mod stores;

use acemq::{BoxError, Error, ErrorKind, Result};

use self::{
    fixture::{Checked, Fixture},
    handlers::Fault,
};
use crate::database::driver::Driver;

/// A group of checks. Unless it says otherwise, the message must take effect exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Case {
    /// Records, id conflicts, ordering keys, timers, batches, checkpoints and sagas give the same results as on sqlx.
    Statements,
    /// A claim gives up on a key that another transaction holds.
    LockWait,
    /// A message arrives three times.
    Duplicates,
    /// The handler returns an error.
    Error,
    /// The handler panics.
    Panic,
    /// The handler times out, once while idle and once in a statement.
    Timeout,
    /// The handler ignores an SQL error, which has aborted the transaction.
    SwallowedError,
    /// The handler runs `ROLLBACK`. The message must be dead-lettered without an effect.
    OwnRollback,
    /// The handler is the victim of a deadlock, which must use no attempt.
    Deadlock,
    /// The server ends the handler's session, which must use no attempt.
    KilledConnection,
    /// The server commits, but the connection breaks before it replies.
    CommitCut,
    /// Connections close without notice during a statement, as when their process is killed. The
    /// server must roll back and free the key.
    KilledProcess,
}

impl Case {
    /// Every case.
    pub const ALL: &[Self] = &[
        Self::Statements,
        Self::LockWait,
        Self::Duplicates,
        Self::Error,
        Self::Panic,
        Self::Timeout,
        Self::SwallowedError,
        Self::OwnRollback,
        Self::Deadlock,
        Self::KilledConnection,
        Self::CommitCut,
        Self::KilledProcess,
    ];

    /// Runs the case in a temporary schema. It needs no broker, and cases can run concurrently.
    ///
    /// `url` needs a host, a port and a user who may create schemas, on PostgreSQL 14 or later.
    /// `connect` receives
    /// that URL with the address of a local proxy, and opens a pool of at least 3 connections.
    ///
    /// # Errors
    /// Names the check that failed. A driver that hangs fails after 90 seconds.
    ///
    /// # Cancellation
    /// Dropping the future leaves a schema whose name starts with `acemq_conformance_`.
    pub async fn run<D: Driver>(
        self,
        url: &str,
        connect: impl AsyncFn(&str) -> Result<D, BoxError>,
    ) -> Result<()> {
        for check in self.checks() {
            Box::pin(check.run(url, &connect)).await.map_err(|cause| {
                let text = format!("the driver fails case {self:?} ({check:?}): {cause}");
                Error::new(ErrorKind::Store, text).with_quoted_source(cause)
            })?;
        }
        Ok(())
    }

    fn checks(self) -> Vec<Check> {
        let plain = |fault| Check::Handler { fault, in_anyhow: false };
        let both = |fault| vec![plain(fault), Check::Handler { fault, in_anyhow: true }];
        match self {
            Self::Statements => vec![Check::Outbox, Check::Claims, Check::Saga],
            Self::LockWait => vec![Check::LockWait],
            Self::Duplicates => vec![plain(Fault::Duplicates)],
            Self::Error => vec![plain(Fault::Error)],
            Self::Panic => vec![plain(Fault::Panic)],
            Self::Timeout => vec![plain(Fault::TimeoutIdle), plain(Fault::TimeoutInStatement)],
            Self::SwallowedError => vec![plain(Fault::SwallowedError)],
            Self::OwnRollback => vec![plain(Fault::OwnRollback)],
            Self::Deadlock => both(Fault::Deadlock),
            Self::KilledConnection => {
                [both(Fault::KilledInStatement), vec![plain(Fault::KilledIdle)]].concat()
            }
            Self::CommitCut => vec![plain(Fault::CommitCut)],
            Self::KilledProcess => vec![Check::KilledProcess],
        }
    }
}

/// What runs on one fixture.
#[derive(Clone, Copy, Debug)]
enum Check {
    Handler { fault: Fault, in_anyhow: bool },
    Outbox,
    Claims,
    Saga,
    LockWait,
    KilledProcess,
}

impl Check {
    async fn run<D: Driver>(
        self,
        url: &str,
        connect: &impl AsyncFn(&str) -> Result<D, BoxError>,
    ) -> Checked {
        let fixture = Fixture::open(url, connect).await?;
        let checked = fixture::bounded(async {
            fixture.create_tables().await?;
            match self {
                Self::Handler { fault, in_anyhow } => {
                    Box::pin(handlers::check(&fixture, fault, in_anyhow)).await?;
                }
                Self::Outbox => {
                    Box::pin(stores::outbox(&fixture)).await?;
                    Box::pin(stores::stamps(&fixture)).await?;
                }
                Self::Claims => Box::pin(stores::claims(&fixture)).await?,
                Self::Saga => Box::pin(stores::saga(&fixture)).await?,
                Self::LockWait => Box::pin(stores::lock_wait(&fixture)).await?,
                Self::KilledProcess => Box::pin(stores::killed_process(&fixture)).await?,
            }
            fixture.transactions_end().await
        });
        let checked = checked.await;
        checked.and(fixture::bounded(fixture.close()).await)
    }
}
