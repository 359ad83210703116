//! Handlers on H2 that meet a fault between two writes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    Message, RetryPolicy,
    consume::Router,
    portable::{Connection as _, Database, PortableInbox, Tx},
    testing::MemoryBroker,
};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::FutureExt as _;
use testkit::OwnH2;

use super::{
    DEADLINE, OrderPlaced, execute,
    h2::{self, H2},
    select,
};

const LOCK: &str = "UPDATE stock SET units = units + 1";

#[derive(Clone, Copy, Debug)]
enum Fault {
    Error,
    Panic,
    PanicInCall,
    DroppedCall,
    IgnoredError,
    OwnRollback,
    ErrorHandledInCall,
    LockTimeout,
    IgnoredLockTimeout,
    KilledSession,
}

struct Shop {
    database: Database<H2>,
    fault: Fault,
    runs: AtomicU32,
    last_attempt: AtomicU32,
}

async fn charge(shop: Arc<Shop>, order: Message<OrderPlaced>, tx: &mut Tx<H2>) -> Result<()> {
    shop.last_attempt.store(order.attempt(), Ordering::SeqCst);
    tx.execute("INSERT INTO effects VALUES (1)", &[]).await?;
    if shop.runs.fetch_add(1, Ordering::SeqCst) == 0 {
        inject(&shop, tx).await?;
    }
    // A careless handler, so that the commit has to notice.
    let _ = tx.execute("INSERT INTO effects VALUES (2)", &[]).await;
    Ok(())
}

async fn inject(shop: &Shop, tx: &mut Tx<H2>) -> Result<()> {
    match shop.fault {
        Fault::Error => bail!("on purpose"),
        Fault::Panic => panic!("on purpose"),
        Fault::PanicInCall => tx.call::<()>(async |_| panic!("on purpose")).await?,
        Fault::DroppedCall => {
            drop(tx.call::<()>(async |_| std::future::pending().await).now_or_never())
        }
        Fault::IgnoredError => drop(tx.execute("DELETE FROM missing", &[]).await),
        Fault::OwnRollback => drop(tx.execute("ROLLBACK", &[]).await?),
        Fault::ErrorHandledInCall => {
            let delete = async |h2: &mut H2| Ok(h2.execute("DELETE FROM missing", &[]).await);
            ensure!(tx.call(delete).await?.is_err());
        }
        Fault::LockTimeout | Fault::IgnoredLockTimeout => {
            let mut rival = shop.database.begin().await?;
            rival.execute(LOCK, &[]).await?;
            let locked = tx.execute(LOCK, &[]).await;
            rival.rollback().await?;
            if matches!(shop.fault, Fault::LockTimeout) {
                locked?;
            }
        }
        Fault::KilledSession => {
            let session = tx.query("SELECT SESSION_ID()", &[]).await?.concat().concat();
            select(&shop.database, &format!("SELECT ABORT_SESSION({session})")).await?;
            tx.execute(LOCK, &[]).await?;
        }
    }
    Ok(())
}

async fn check(database: &Database<H2>, fault: Fault, attempts: u32, runs: u32) -> Result<()> {
    let inbox = PortableInbox::new(database.clone());
    inbox.create_table_if_absent().await?;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    let shop = Arc::new(Shop {
        database: database.clone(),
        fault,
        runs: AtomicU32::new(0),
        last_attempt: AtomicU32::new(0),
    });
    let billing = mq.subscribe("billing", Router::with_state(Arc::clone(&shop)).on_event(charge));
    let retry = RetryPolicy::fixed(attempts, Duration::from_millis(10));
    let _billing = billing.retry(retry).in_transaction(inbox).await?;
    for _ in 0..2 {
        mq.send(&OrderPlaced(1)).id(format!("{fault:?}")).await?;
        broker.wait_until_idle(DEADLINE).await?;
        ensure!(select(database, "SELECT id FROM effects ORDER BY id").await? == ["1", "2"]);
    }
    ensure!(shop.runs.load(Ordering::SeqCst) == runs);
    ensure!(shop.last_attempt.load(Ordering::SeqCst) == attempts);
    mq.close().await?;
    Ok(execute(database, "DELETE FROM effects").await?)
}

// promise: BX-17
#[tokio::test]
#[ignore = "needs H2"]
async fn faulty_handler_takes_effect_once() -> Result<()> {
    let server = OwnH2::start().await;
    let database = h2::database(server.url());
    execute(&database, "CREATE TABLE effects (id INT)").await?;
    execute(&database, "CREATE TABLE stock AS SELECT 0 AS units").await?;
    for (fault, attempts, runs) in [
        (Fault::Error, 2, 2),
        (Fault::Panic, 2, 2),
        (Fault::PanicInCall, 2, 2),
        (Fault::DroppedCall, 2, 2),
        (Fault::IgnoredError, 2, 2),
        (Fault::OwnRollback, 2, 2),
        (Fault::ErrorHandledInCall, 1, 1),
        (Fault::LockTimeout, 1, 2),
        (Fault::IgnoredLockTimeout, 1, 2),
        (Fault::KilledSession, 1, 2),
    ] {
        check(&database, fault, attempts, runs).await.with_context(|| format!("{fault:?}"))?;
    }
    Ok(())
}
