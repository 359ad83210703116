//! Checks in which a consumer's handler meets a fault.

use std::{
    error::Error as StdError,
    fmt,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{BoxError, HandlerError, Message, Queue, RetryPolicy};
use sqlx::AssertSqlSafe;

use super::fixture::{Checked, Fixture, expect, pause, record};
use crate::{
    database::driver::{Driver, Execute as _},
    driver::tx::Tx,
};

const QUEUE: &str = "orders";
const HANDLER_TIMEOUT: Duration = Duration::from_secs(1);
/// On a slow machine, a healthy run can time out too.
const ATTEMPTS: u32 = 50;

/// What happens to the handler's first run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Duplicates,
    Error,
    Panic,
    TimeoutIdle,
    TimeoutInStatement,
    SwallowedError,
    OwnRollback,
    Deadlock,
    KilledInStatement,
    KilledIdle,
    CommitCut,
}

pub(super) async fn check<D: Driver>(
    fixture: &Arc<Fixture<D>>,
    fault: Fault,
    in_anyhow: bool,
) -> Checked {
    let mq = acemq::connect(format!("memory://{}", fixture.schema)).await?;
    mq.declare_queue(&Queue::new(QUEUE).dead_letters()).await?;
    let deliveries = if fault == Fault::Duplicates { 3 } else { 1 };
    for _ in 0..deliveries {
        mq.send_to_queue(QUEUE, "o-1").id("o-1").await?;
    }

    let runs = Arc::new(AtomicU32::new(0));
    let shared = Arc::clone(fixture);
    let counted = Arc::clone(&runs);
    let handler = async move |_: Message<String>, tx: &mut Tx<D>| {
        let run = counted.fetch_add(1, Ordering::SeqCst);
        match handle(&shared, tx, run, (run == 0).then_some(fault)).await {
            Err(error) if in_anyhow => Err(HandlerError::from(Opaque(error))),
            handled => handled.map_err(HandlerError::from),
        }
    };
    let consumer = mq.consumer::<String>(QUEUE).concurrency(2);
    let retry = RetryPolicy::fixed(ATTEMPTS, Duration::from_millis(10));
    let consumer = match fault {
        Fault::TimeoutIdle | Fault::TimeoutInStatement => {
            consumer.retry(retry).handler_timeout(HANDLER_TIMEOUT)
        }
        Fault::Error | Fault::Panic | Fault::SwallowedError | Fault::OwnRollback => {
            consumer.retry(retry)
        }
        // A fault that used an attempt dead-letters the message.
        _ => consumer.retry(RetryPolicy::none()),
    };
    let inbox = fixture.inbox.clone().driver(fixture.driver.clone());
    let consumer = consumer.start_in_transaction(inbox, handler).await?;
    let dead_letters = loop {
        let counters = consumer.counters();
        let dead_letters = counters.rejected + counters.dead_lettered + counters.parked;
        if counters.acknowledged + dead_letters >= deliveries {
            break dead_letters;
        }
        pause().await;
    };
    mq.close().await?;

    let commits = i64::from(fault != Fault::OwnRollback);
    expect("dead letters", dead_letters, u64::from(commits == 0))?;
    for table in ["effects WHERE name = 'first'", "effects WHERE name = 'last'", "records", "keys"]
    {
        expect(&format!("rows in {table}"), fixture.rows(table).await?, commits)?;
    }
    let runs_once = matches!(fault, Fault::Duplicates | Fault::OwnRollback | Fault::CommitCut);
    expect("the handler ran only once", runs.load(Ordering::SeqCst) == 1, runs_once)
}

async fn handle<D: Driver>(
    fixture: &Fixture<D>,
    tx: &mut Tx<D>,
    run: u32,
    fault: Option<Fault>,
) -> Checked {
    let session = fixture.write(tx, "first").await?;
    fixture.outbox.add(tx, &record(&format!("run-{run}"), "order.placed")?).await?;
    match fault {
        None | Some(Fault::Duplicates | Fault::CommitCut) => {}
        Some(Fault::Error) => return Err("the handler fails".into()),
        // Unlike `panic!`, this prints nothing.
        Some(Fault::Panic) => std::panic::resume_unwind(Box::new("the handler panics")),
        Some(Fault::TimeoutIdle) => pending().await,
        Some(Fault::TimeoutInStatement) => tx.run_script("SELECT pg_sleep(600)").await?,
        Some(Fault::SwallowedError) => {
            let _ignored = tx.run_script("SELECT 1 / 0").await;
            return Ok(());
        }
        Some(Fault::OwnRollback) => return tx.run_script("ROLLBACK").await,
        Some(Fault::Deadlock) => deadlock(fixture, tx).await?,
        Some(Fault::KilledInStatement) => {
            tx.run_script("SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(600)").await?;
        }
        Some(Fault::KilledIdle) => {
            fixture.execute(format!("SELECT pg_terminate_backend({session})")).await?;
            fixture.wait_for(false, &format!("pg_stat_activity WHERE pid = {session}")).await?;
        }
    }
    fixture.write(tx, "last").await?;
    if fault == Some(Fault::CommitCut) {
        fixture.proxy.lose_next_reply();
    }
    Ok(())
}

/// Returns the error of a deadlock. A session looks for one only once, so the handler closes the
/// cycle after its rival has looked. If the rival is late and becomes the victim, they start over.
async fn deadlock<D: Driver>(fixture: &Fixture<D>, tx: &mut Tx<D>) -> Checked {
    let schema = &fixture.schema;
    let has_looked = format!(
        "pg_locks WHERE relation = '{schema}.effects'::regclass AND NOT granted \
         AND waitstart < now() - 1.1 * current_setting('deadlock_timeout')::interval"
    );
    loop {
        // The handler has already written to `effects`, so this waits until its transaction ends.
        let rival = format!("LOCK {schema}.sagas; LOCK {schema}.effects IN SHARE MODE");
        let pool = fixture.pool.clone();
        tokio::spawn(async move { sqlx::raw_sql(AssertSqlSafe(rival)).execute(&pool).await });
        fixture.wait_for(true, &has_looked).await?;
        tx.run_script(&format!("SAVEPOINT s; LOCK {schema}.sagas; ROLLBACK TO SAVEPOINT s"))
            .await?;
    }
}

/// Hides an error's type, but not its text or its source, as a boxed `anyhow::Error` does.
struct Opaque(BoxError);

impl fmt::Debug for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl fmt::Display for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl StdError for Opaque {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.source()
    }
}
