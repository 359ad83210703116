//! Consumer processes that are killed at arbitrary points.

use std::{process::Stdio, time::Duration};

use acemq::{Consumer, HandlerError, Message, Queue, outbox::OutboxStore as _};
use acemq_sql::driver::{self, Execute as _, Tx};
use testkit::{PostgresDatabase, eventually, unique};

use super::{
    Client,
    suite::{SOON, inbox, outbox},
};

/// Gives a child process its queue and database.
const CHILD: &str = "ACEMQ_TEST_DRIVER_CHILD";
const KILLS: u64 = 4;
const ORDERS_PER_KILL: u64 = 30;

async fn consume<C: Client>(mq: &acemq::Client, queue: &str, url: &str) -> Consumer {
    let (outbox, ship) = (outbox(url).await, mq.publisher::<u64>("", "shipping"));
    let handler = async move |order: Message<u64>, tx: &mut Tx<C>| {
        tx.run_script(&format!("INSERT INTO effects VALUES ({})", order.payload())).await?;
        tokio::time::sleep(Duration::from_millis(10)).await;
        outbox.add(tx, &ship.record(order.payload()).await?).await?;
        Ok::<_, HandlerError>(())
    };
    let inbox = inbox(url, &C::connect(url).await.unwrap()).await;
    mq.consumer::<u64>(queue).concurrency(3).start_in_transaction(inbox, handler).await.unwrap()
}

/// Runs the calling test again in child processes, where it only consumes.
pub(super) async fn run<C: Client>() {
    let broker = testkit::amqp_url();
    let mq = acemq::connect(&*broker).await.unwrap();
    if let Ok(task) = std::env::var(CHILD) {
        let (queue, url) = task.split_once(' ').unwrap();
        let _consumer = consume::<C>(&mq, queue, url).await;
        return std::future::pending().await;
    }
    let database = PostgresDatabase::create().await;
    let (url, queue) = (database.url(), unique("orders"));
    let (pool, outbox) = (driver::connect(url).await.unwrap(), outbox(url).await);
    sqlx::raw_sql("CREATE TABLE effects (id bigint)").execute(&pool).await.unwrap();
    mq.declare_queue(&Queue::new(&*queue).dead_letters()).await.unwrap();
    let handled = async || outbox.pending_count().await.unwrap();
    for first in (0..KILLS).map(|kill| kill * ORDERS_PER_KILL) {
        for order in (first..first + ORDERS_PER_KILL).flat_map(|order| [order; 2]) {
            mq.send_to_queue(&queue, &order).id(format!("o-{order}")).await.unwrap();
        }
        let before = handled().await;
        let mut child = tokio::process::Command::from(testkit::rerun_this_test())
            .env(CHILD, format!("{queue} {url}"))
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        eventually("the child makes progress", SOON, async || handled().await >= before + 9).await;
        child.kill().await.unwrap();
    }

    let orders = KILLS * ORDERS_PER_KILL;
    let consumer = consume::<C>(&mq, &queue, url).await;
    let ready = async |name: &str| mq.inspect_queue(name).await.unwrap().unwrap().messages;
    eventually("all are handled", SOON, async || {
        handled().await >= orders && ready(&queue).await == 0
    })
    .await;
    consumer.close().await.unwrap();
    let counts =
        sqlx::query_as("SELECT count(*), count(DISTINCT id) FROM effects").fetch_one(&pool);
    let (effects, distinct): (i64, i64) = counts.await.unwrap();
    assert_eq!([effects.unsigned_abs(), distinct.unsigned_abs(), handled().await], [orders; 3]);
    assert_eq!(ready(&format!("{queue}.dlq")).await, 0);
    for suffix in ["", ".dlq", ".parked"] {
        mq.delete_queue(&format!("{queue}{suffix}")).await.unwrap();
    }
}
