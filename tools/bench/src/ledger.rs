//! A subscription with its presets whose handler runs one statement, for the sharing rows.

use std::{sync::Arc, time::Duration};

use acemq::{Client, Consumer, HandlerError, Message, consume::Router};
use acemq_sql::{PostgresIdempotency, PostgresTx};
use anyhow::{Result, ensure};
use sqlx::{AssertSqlSafe, Executor as _, PgPool, SqlStr};
use tokio::{sync::mpsc::UnboundedSender, time::sleep};

use crate::{
    bench::{delete_with_dead_letters, table_name, wait_for_depth},
    orders::shared,
};

const TYPE: &str = "entry.posted";
const ACCOUNTS: i64 = 100;
const FAILING_ONE_IN: i64 = 20;
/// The interval between progress checks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What the handler does.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Work {
    Insert,
    /// Updates one of 100 rows.
    Update,
    /// Inserts, and then rejects one message in 20.
    InsertOrFail,
}

/// The call that starts the subscription.
#[derive(Clone, Copy)]
pub(crate) enum Transactions {
    Own,
    Shared,
}

/// A table of idempotency keys and one of effects, in PostgreSQL.
#[derive(Clone)]
pub(crate) struct Ledger {
    pub(crate) pool: PgPool,
    /// Takes a message's number.
    pub(crate) statement: SqlStr,
    /// Is told after each handler's statement.
    pub(crate) applied: Option<UnboundedSender<()>>,
    inbox: PostgresIdempotency,
    keys: String,
    effects: String,
    work: Work,
}

impl Ledger {
    pub(crate) async fn create(pool: PgPool, work: Work) -> Result<Self> {
        let (keys, effects) = (table_name(), table_name());
        let inbox = PostgresIdempotency::new(pool.clone()).table(&keys)?;
        inbox.create_table_if_absent().await?;
        let create = format!("CREATE TABLE {effects} (id BIGINT PRIMARY KEY, n INT NOT NULL)");
        pool.execute(AssertSqlSafe(create)).await?;
        let statement = shared(match work {
            Work::Insert | Work::InsertOrFail => format!("INSERT INTO {effects} VALUES ($1, 1)"),
            // The hash makes batches lock their rows in different orders.
            Work::Update => format!(
                "INSERT INTO {effects} AS e VALUES (abs(hashint8($1)::bigint) % {ACCOUNTS}, 1) \
                 ON CONFLICT (id) DO UPDATE SET n = e.n + 1"
            ),
        });
        Ok(Self { pool, statement, applied: None, inbox, keys, effects, work })
    }

    pub(crate) async fn remove(&self) -> Result<()> {
        let drop = format!("DROP TABLE {}, {}", self.keys, self.effects);
        self.pool.execute(AssertSqlSafe(drop)).await?;
        self.pool.close().await;
        Ok(())
    }

    pub(crate) async fn subscribe(
        &self,
        mq: &Client,
        queue: &str,
        handlers: usize,
        transactions: Transactions,
    ) -> Result<Consumer> {
        let router = Router::with_state(Arc::new(self.clone())).on(TYPE, post);
        let subscribe = mq.subscribe(queue, router).concurrency(handlers);
        Ok(match transactions {
            Transactions::Own => subscribe.in_transaction(self.inbox.clone()).await?,
            Transactions::Shared => subscribe.in_shared_transaction(self.inbox.clone()).await?,
        })
    }

    /// Checks that each message took effect once, unless it had to fail, and clears the tables.
    pub(crate) async fn check_and_clear(&self, messages: usize) -> Result<()> {
        let sum = AssertSqlSafe(format!("SELECT coalesce(sum(n), 0) FROM {}", self.effects));
        let sum: i64 = sqlx::query_scalar(sum).fetch_one(&self.pool).await?;
        let expected = (0..).take(messages).filter(|number| !self.fails(*number)).count();
        ensure!(usize::try_from(sum) == Ok(expected), "{sum} effects instead of {expected}");
        let clear = format!("TRUNCATE {}, {}", self.keys, self.effects);
        self.pool.execute(AssertSqlSafe(clear)).await?;
        Ok(())
    }

    fn fails(&self, number: i64) -> bool {
        self.work == Work::InsertOrFail && number % FAILING_ONE_IN == FAILING_ONE_IN - 1
    }
}

async fn post(
    ledger: Arc<Ledger>,
    number: Message<i64>,
    tx: &mut PostgresTx,
) -> Result<(), HandlerError> {
    let number = *number.payload();
    sqlx::query(ledger.statement.clone()).bind(number).execute(&mut **tx).await?;
    if let Some(applied) = &ledger.applied {
        applied.send(()).map_err(acemq::fatal)?;
    }
    if ledger.fails(number) { Err(HandlerError::from(acemq::fatal("on purpose"))) } else { Ok(()) }
}

/// Sends messages with these numbers.
pub(crate) async fn send(
    mq: &Client,
    queue: &str,
    numbers: impl Iterator<Item = i64>,
) -> Result<()> {
    let publisher = mq.publisher::<i64>("", queue).message_type(TYPE);
    publisher.send_all(&Vec::from_iter(numbers)).await?;
    Ok(())
}

/// Sends a backlog to a queue that is not being consumed.
pub(crate) async fn fill(mq: &Client, queue: &str, messages: usize) -> Result<()> {
    send(mq, queue, (0..).take(messages)).await?;
    wait_for_depth(mq, queue, messages).await
}

/// Waits until that many messages are acknowledged or rejected.
pub(crate) async fn settled(consumer: &Consumer, messages: usize) {
    loop {
        let counters = consumer.counters();
        if counters.acknowledged + counters.rejected >= messages as u64 {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that a subscription's queue is empty, and deletes all its queues.
pub(crate) async fn delete_queues(mq: &Client, queue: &str) -> Result<()> {
    wait_for_depth(mq, queue, 0).await?;
    mq.delete_queue(&format!("{queue}.retry.quorum.2m")).await?;
    delete_with_dead_letters(mq, queue).await
}
