//! Small pools, blocking clients, outages and backlogs.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    time::Duration,
};

use acemq::{
    ErrorKind, Message, OutboxRelay, Queue, RetryPolicy,
    consume::{Router, TransactionClaim, TransactionalStore as _},
    idempotency::{Claim, IdempotencyStore as _, TypedKey},
    outbox::{OutboxStore as _, RelayOrder, store::ClaimRequest},
    portable::{PortableInbox, PortableOutbox},
    testing::MemoryBroker,
};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::future::try_join_all;
use testkit::{Direction, PostgresDatabase, Proxy, eventually};

use super::{DEADLINE, OrderPlaced, execute, postgres, record, select};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn pool_of_one_relays_and_purges_several_slices_in_order() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url()).max_connections(1);
    let outbox = PortableOutbox::new(database.clone()).table("public.events")?;
    for statement in outbox.schema_statements() {
        execute(&database, &statement).await?;
    }
    let bodies = Vec::from_iter((0..520).map(|number| format!("{number:04}")));
    let mut tx = database.begin().await?;
    for body in &bodies {
        outbox.add(&mut tx, &record(body.as_str())?).await?;
    }
    tx.commit().await?;
    for (bytes, records) in [(1, 1), (11, 2)] {
        let request = ClaimRequest::new(10, Duration::ZERO).bytes(bytes);
        ensure!(outbox.claim(request).await?.len() == records);
    }

    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    mq.declare_queue(&Queue::new("orders")).await?;
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();
    broker.watch_outbox(outbox.clone());
    broker.wait_until_idle(DEADLINE).await?;
    ensure!(broker.messages::<String>("orders").await?.iter().map(Message::payload).eq(&bodies));
    ensure!(outbox.purge_published(Duration::ZERO).await? == 520);
    Ok(mq.close().await?)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn keyed_record_fails_until_relay_is_set_to_relaxed() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url());
    let outbox = PortableOutbox::new(database.clone()).max_attempts(1);
    outbox.create_table_if_absent().await?;
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    mq.declare_queue(&Queue::new("orders")).await?;
    let keyed = mq.publisher::<u8>("", "orders").record(&1).ordering_key("a").await?;
    let mut tx = database.begin().await?;
    outbox.add(&mut tx, &keyed).await?;
    outbox.add(&mut tx, &record("without a key")?).await?;
    tx.commit().await?;

    ensure!(OutboxRelay::builder(&mq, outbox.clone()).build().drain().await? == 1);
    let reason = outbox.stuck(1).await?.pop().and_then(|stuck| stuck.last_error);
    ensure!(reason.context("the keyed record is stuck")?.contains("RelayOrder::Relaxed"));
    ensure!(outbox.retry(keyed.id()).await?);
    let relaxed = OutboxRelay::builder(&mq, outbox).order(RelayOrder::Relaxed).build();
    ensure!(relaxed.drain().await? == 1);
    Ok(mq.close().await?)
}

// promise: ID-17
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn old_key_counts_until_purge_unless_retention_is_set() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url());
    let inbox = PortableInbox::new(database.clone());
    inbox.create_table_if_absent().await?;
    let key = TypedKey::untyped("a");
    let Ok(TransactionClaim::Owned(transaction)) = inbox.begin(&key, DEADLINE).await? else {
        bail!("a new key")
    };
    ensure!(inbox.commit(transaction).await.is_ok());
    execute(&database, "UPDATE acemq_portable_inbox SET expires_at = 1").await?;

    ensure!(matches!(inbox.begin(&key, DEADLINE).await?, Ok(TransactionClaim::AlreadyConfirmed)));
    ensure!(inbox.try_claim("a").await? == Claim::AlreadyConfirmed);
    ensure!(!inbox.clone().retention(DEADLINE).is_confirmed("a").await?);
    ensure!(inbox.purge_expired().await? == 1);
    ensure!(matches!(inbox.try_claim("a").await?, Claim::Owned(_)));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn replicas_create_one_table_concurrently() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let replicas = [(); 3].map(|()| PortableInbox::new(postgres::database(server.url())));
    try_join_all(replicas.iter().map(PortableInbox::create_table_if_absent)).await?;
    let indexes = "SELECT COUNT(*) FROM pg_indexes WHERE tablename = 'acemq_portable_inbox'";
    ensure!(select(&postgres::database(server.url()), indexes).await? == ["2"]);
    Ok(())
}

/// The runtime has one thread, on which a blocking call would keep every timeout from firing.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn blocking_client_times_out_and_keeps_its_place() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let database = postgres::database(server.url()).max_connections(1);
    execute(&database, "CREATE TABLE effects (id BIGINT)").await?;
    let mut tx = database.begin().await?;
    tx.execute("INSERT INTO effects VALUES (1)", &[]).await?;

    tokio::time::pause();
    let (unblock, blocked) = mpsc::channel::<()>();
    let (start, started) = mpsc::channel();
    let call = tx.call(async move |_| Ok((start.send(()), blocked.recv())));
    let (called, started) = tokio::join!(biased; call, async { started.recv_timeout(DEADLINE) });
    started?;
    ensure!(called.err().context("it blocks")?.to_string().contains("no response within 25s"));
    ensure!(tx.commit().await.is_err());
    let full = database.begin().await.err().context("the pool is full")?;
    ensure!(full.to_string().contains("max_connections"));
    tokio::time::resume();

    drop(unblock);
    ensure!(select(&database, "SELECT id FROM effects").await?.is_empty());
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refused_or_unanswered_commit_is_in_doubt() -> Result<()> {
    let server = PostgresDatabase::create().await;
    let mut network = Proxy::in_front_of(server.url()).await;
    let database = postgres::database(&network.url_for(server.url()));
    execute(&database, "CREATE TABLE effects (id BIGINT UNIQUE INITIALLY DEFERRED)").await?;
    let refused = execute(&database, "INSERT INTO effects VALUES (1), (1)").await;
    let refused = refused.err().context("the ids repeat")?;
    ensure!(refused.kind() == ErrorKind::InDoubt);
    ensure!(refused.get_ref().is_some_and(|cause| cause.is::<sqlx::Error>()));

    let mut tx = database.begin().await?;
    tx.execute("INSERT INTO effects VALUES (1)", &[]).await?;
    network.lose(Direction::ToClient);
    let direct = postgres::database(server.url());
    let (unanswered, ()) = tokio::join!(tx.commit(), async {
        let rows = async || select(&direct, "SELECT id FROM effects").await.expect("rows");
        eventually("it has committed", DEADLINE, async || rows().await == ["1"]).await;
        network.cut().await;
    });
    ensure!(unanswered.map_err(|error| error.kind()) == Err(ErrorKind::InDoubt));
    Ok(())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn idempotent_consumer_started_in_outage_waits_and_skips_duplicate() -> Result<()> {
    async fn mail(sent: Arc<AtomicU32>, _: Message<OrderPlaced>) -> Result<()> {
        sent.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
    let server = PostgresDatabase::create().await;
    PortableInbox::new(postgres::database(server.url())).create_table_if_absent().await?;
    let mut network = Proxy::in_front_of(server.url()).await;
    let inbox = PortableInbox::new(postgres::database(&network.url_for(server.url())));
    network.cut().await;

    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    let sent = Arc::new(AtomicU32::new(0));
    let mailer = mq.subscribe("mailer", Router::with_state(Arc::clone(&sent)).on_event(mail));
    let mailer = mailer.retry(RetryPolicy::none());
    let mailer = mailer.consumer(|consumer| consumer.idempotent(inbox)).await?;
    for _ in 0..2 {
        mq.send(&OrderPlaced(1)).id("order-1").await?;
    }
    eventually("it waits", DEADLINE, async || mailer.counters().waiting_for_store > 0).await;
    network.restore().await;
    broker.wait_until_idle(DEADLINE).await?;
    ensure!(sent.load(Ordering::SeqCst) == 1);
    ensure!(broker.messages::<OrderPlaced>("mailer.dlq").await?.is_empty());
    Ok(mq.close().await?)
}
