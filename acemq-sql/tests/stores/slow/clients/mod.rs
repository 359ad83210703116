//! The same handlers on sqlx and on each adapter, with the errors that each client really returns.

mod errors;
mod first_use;
mod pools;
mod program;
mod refusals;
mod sharing;
#[cfg(feature = "_mysql")]
mod troubles;

use std::{error::Error as StdError, time::Duration};

use acemq::HandlerError;
use acemq_sql::{OpenTransaction, PostgresIdempotency, SqlIdempotency, TransactionSource};
use serde::{Deserialize, Serialize};
use sqlx::{PgPool, Postgres};

const POOL_SIZE: u32 = 3;
const POOL_WAIT: Duration = Duration::from_millis(300);

type Handled = Result<(), HandlerError>;

/// A database client, as an application uses it.
trait Client: Clone + Send + Sync + 'static {
    type Tx: OpenTransaction<Postgres> + Send + 'static;
    type Source: TransactionSource<Postgres, Transaction = Self::Tx>;

    /// Whether its statements work behind PgBouncer 1.18 in transaction mode.
    const WORKS_BEHIND_POOLER: bool = false;

    /// Opens no connection yet.
    async fn pool(url: &str) -> Self;

    /// `own` is the pool for the store's own work.
    fn inbox(&self, own: PgPool) -> SqlIdempotency<Postgres, Self::Source>;

    fn run(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> impl Future<Output = Handled> + Send;

    /// Runs `sql` through the client's helper for nested transactions.
    fn run_nested(
        tx: &mut Self::Tx,
        sql: &str,
        wrapper: Wrapper,
    ) -> impl Future<Output = Handled> + Send;

    /// Takes connections until the pool times out, and returns them with the error.
    fn exhaust(&self, wrapper: Wrapper) -> impl Future<Output = Exhausted> + Send;
}

type Exhausted = (Box<dyn Send>, HandlerError);

/// Implements [`Client::exhaust`], given the future that takes a connection.
macro_rules! exhaust {
    ($take:expr, $wrapper:expr) => {{
        let mut held = Vec::new();
        loop {
            match $take.await {
                Ok(connection) => held.push(connection),
                // On a busy machine, connecting can time out before the pool is full.
                Err(_) if held.len() + 1 < POOL_SIZE as usize => {}
                Err(error) => return (Box::new(held), $wrapper.wrap(error)),
            }
        }
    }};
}

/// How a handler passes an error on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Wrapper {
    Bare,
    #[default]
    Anyhow,
    Context,
    Source,
    Transparent,
}

#[derive(Debug, thiserror::Error)]
enum AppError<E: StdError + 'static> {
    #[error("cannot book")]
    Source(#[source] E),
    #[error(transparent)]
    Transparent(E),
}

impl Wrapper {
    const ALL: [Self; 5] =
        [Self::Bare, Self::Anyhow, Self::Context, Self::Source, Self::Transparent];

    fn wrap<E: StdError + Send + Sync + 'static>(self, error: E) -> HandlerError {
        match self {
            Self::Bare => error.into(),
            Self::Anyhow => anyhow::Error::from(error).into(),
            Self::Context => anyhow::Error::from(error).context("cannot book").into(),
            Self::Source => anyhow::Error::from(AppError::Source(error)).into(),
            Self::Transparent => AppError::Transparent(error).into(),
        }
    }
}

/// Defines the tests of one client. They run on one thread, so that a consumer has received a
/// whole burst before its handler starts.
macro_rules! tests_of {
    ($client:ty) => {
        // promise: BX-14
        #[tokio::test]
        #[ignore = "needs PostgreSQL and PgBouncer"]
        async fn shared_and_single_transactions_give_same_results() {
            crate::slow::clients::sharing::compare::<$client>(0..12, false).await;
        }

        // promise: ID-31
        #[tokio::test]
        #[ignore = "needs PostgreSQL"]
        async fn effect_of_error_is_independent_of_wrapper() {
            crate::slow::clients::errors::check::<$client>().await;
        }

        #[tokio::test]
        #[ignore = "needs PostgreSQL"]
        async fn only_own_refusal_uses_attempts() {
            crate::slow::clients::refusals::check::<$client>().await;
        }

        mod soak {
            use super::*;

            #[tokio::test]
            #[ignore = "soak; needs PostgreSQL and PgBouncer"]
            async fn shared_and_single_transactions_give_same_results() {
                let is_pooled = <$client>::WORKS_BEHIND_POOLER;
                crate::slow::clients::sharing::compare::<$client>(100..250, is_pooled).await;
            }
        }
    };
}

mod with_sqlx {
    use acemq_sql::{PostgresTx, Sqlx};
    use sqlx::{AssertSqlSafe, Connection as _, postgres::PgPoolOptions};

    use super::*;

    impl Client for PgPool {
        type Tx = PostgresTx;
        type Source = Sqlx;

        const WORKS_BEHIND_POOLER: bool = true;

        async fn pool(url: &str) -> Self {
            let options = PgPoolOptions::new().max_connections(POOL_SIZE);
            options.acquire_timeout(POOL_WAIT).connect_lazy(url).unwrap()
        }

        fn inbox(&self, _: PgPool) -> PostgresIdempotency {
            PostgresIdempotency::new(self.clone())
        }

        async fn run(tx: &mut PostgresTx, sql: &str, wrapper: Wrapper) -> Handled {
            let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&mut **tx).await;
            done.map(drop).map_err(|error| wrapper.wrap(error))
        }

        async fn run_nested(tx: &mut PostgresTx, sql: &str, wrapper: Wrapper) -> Handled {
            let query = sqlx::raw_sql(AssertSqlSafe(sql));
            let done = tx.transaction(|nested| Box::pin(query.execute(&mut **nested))).await;
            done.map(drop).map_err(|error| wrapper.wrap(error))
        }

        async fn exhaust(&self, wrapper: Wrapper) -> Exhausted {
            exhaust!(self.acquire(), wrapper)
        }
    }

    tests_of!(PgPool);

    // promise: BX-14
    #[tokio::test]
    #[ignore = "needs PostgreSQL and PgBouncer"]
    async fn shared_and_single_transactions_give_same_results_behind_pooler() {
        sharing::compare::<PgPool>(12..24, true).await;
    }
}

/// The items of [`Client`] that all adapters have in common.
macro_rules! adapter {
    () => {
        type Tx = acemq_sql::driver::Tx<Self>;
        type Source = acemq_sql::driver::Source<Self>;

        fn inbox(&self, own: sqlx::PgPool) -> acemq_sql::driver::Idempotency<Self> {
            PostgresIdempotency::new(own).driver(self.clone())
        }
    };
}

mod with_deadpool {
    use deadpool_postgres::{Manager, Pool, Runtime, tokio_postgres::NoTls};

    use super::*;

    impl Client for Pool {
        adapter!();

        const WORKS_BEHIND_POOLER: bool = true;

        async fn pool(url: &str) -> Self {
            let builder = Self::builder(Manager::new(url.parse().unwrap(), NoTls));
            let builder = builder.max_size(POOL_SIZE as usize).runtime(Runtime::Tokio1);
            builder.wait_timeout(Some(POOL_WAIT)).build().unwrap()
        }

        async fn run(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            tx.batch_execute(sql).await.map_err(|error| wrapper.wrap(error))
        }

        /// A `Tx` does not lend out this client's helper.
        async fn run_nested(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            Self::run(tx, "SAVEPOINT nested", wrapper).await?;
            let done = Self::run(tx, sql, wrapper).await;
            let end = if done.is_ok() { "RELEASE nested" } else { "ROLLBACK TO nested" };
            Self::run(tx, end, wrapper).await.and(done)
        }

        async fn exhaust(&self, wrapper: Wrapper) -> Exhausted {
            exhaust!(self.get(), wrapper)
        }
    }

    tests_of!(Pool);
}

mod with_diesel {
    use deadpool_postgres::Runtime;
    use diesel_async::{
        AsyncConnection as _, AsyncPgConnection, SimpleAsyncConnection as _,
        pooled_connection::{AsyncDieselConnectionManager, deadpool},
    };

    use super::*;

    pub(super) type Pool = deadpool::Pool<AsyncPgConnection>;

    impl Client for Pool {
        adapter!();

        async fn pool(url: &str) -> Self {
            let builder = Self::builder(AsyncDieselConnectionManager::new(url));
            let builder = builder.max_size(POOL_SIZE as usize).runtime(Runtime::Tokio1);
            builder.wait_timeout(Some(POOL_WAIT)).build().unwrap()
        }

        async fn run(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            tx.batch_execute(sql).await.map_err(|error| wrapper.wrap(error))
        }

        async fn run_nested(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            let connection: &mut AsyncPgConnection = tx;
            let done = connection.transaction(async |nested| nested.batch_execute(sql).await);
            done.await.map_err(|error| wrapper.wrap(error))
        }

        async fn exhaust(&self, wrapper: Wrapper) -> Exhausted {
            exhaust!(self.get(), wrapper)
        }
    }

    tests_of!(Pool);
}

mod with_sea_orm {
    use sea_orm::{
        ConnectOptions, ConnectionTrait as _, Database, DatabaseConnection, TransactionTrait as _,
    };

    use super::*;

    impl Client for DatabaseConnection {
        adapter!();

        async fn pool(url: &str) -> Self {
            let mut options = ConnectOptions::new(url);
            options.max_connections(POOL_SIZE).acquire_timeout(POOL_WAIT).connect_lazy(true);
            Database::connect(options).await.unwrap()
        }

        async fn run(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            tx.execute_unprepared(sql).await.map(drop).map_err(|error| wrapper.wrap(error))
        }

        async fn run_nested(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            let sql = sql.to_owned();
            let done = tx.transaction(|nested| {
                Box::pin(async move { nested.execute_unprepared(&sql).await })
            });
            done.await.map(drop).map_err(|error| wrapper.wrap(error))
        }

        async fn exhaust(&self, wrapper: Wrapper) -> Exhausted {
            exhaust!(self.begin(), wrapper)
        }
    }

    tests_of!(DatabaseConnection);
}

mod with_sqlx_0_8 {
    use sqlx_core_0_8::{connection::Connection as _, executor::Executor as _};
    use sqlx_postgres_0_8::{PgPool as Pool, PgPoolOptions};

    use super::*;

    impl Client for Pool {
        adapter!();

        async fn pool(url: &str) -> Self {
            let options = PgPoolOptions::new().max_connections(POOL_SIZE);
            options.acquire_timeout(POOL_WAIT).connect_lazy(url).unwrap()
        }

        async fn run(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            (&mut **tx).execute(sql).await.map(drop).map_err(|error| wrapper.wrap(error))
        }

        async fn run_nested(tx: &mut Self::Tx, sql: &str, wrapper: Wrapper) -> Handled {
            let sql = sql.to_owned();
            let done = tx.transaction(|nested| {
                Box::pin(async move { (&mut **nested).execute(&*sql).await })
            });
            done.await.map(drop).map_err(|error| wrapper.wrap(error))
        }

        async fn exhaust(&self, wrapper: Wrapper) -> Exhausted {
            exhaust!(self.acquire(), wrapper)
        }
    }

    tests_of!(Pool);
}
