//! Runs the saga of `docs/how-to/saga-services.md` against the participant in `examples/recipes`.

use acemq::{OutboxRelay, Queue, testing::MemoryBroker};
use anyhow::ensure;
use tokio::time::timeout;

use self::courier::Service;
use crate::{DEADLINE, database};

manual::block!("how_to_saga_services", 1);

const TWO_DAYS: Duration = Duration::from_hours(48);

mod courier {
    use acemq::{Consumer, OutboxRelay, consume::Router, testing::MemoryBroker};
    use acemq_sql::SqliteIdempotency;
    use sqlx::SqlitePool;

    manual::recipe!("participant");

    pub(super) struct Service {
        courier: Courier,
        pool: SqlitePool,
        _running: (Consumer, Consumer, OutboxRelay),
    }

    impl Service {
        pub(super) async fn start(broker: &MemoryBroker, mq: &Client) -> anyhow::Result<Self> {
            let (pool, outbox) = crate::database().await?;
            sqlx::query(TABLE).execute(&pool).await?;
            let inbox = SqliteIdempotency::new(pool.clone());
            inbox.create_table_if_absent().await?;
            broker.watch_outbox(outbox.clone());
            let courier = (mq.clone(), outbox.clone());
            let router = Router::with_state(courier.clone()).on("courier.wanted", wanted);
            let commands =
                mq.subscribe("courier.wanted", router).in_transaction(inbox.clone()).await?;
            let router = Router::new().on("courier.unwanted", unwanted);
            let undos = mq.subscribe("courier.unwanted", router).in_transaction(inbox).await?;
            let relay = OutboxRelay::builder(mq, outbox).start();
            Ok(Self { courier, pool, _running: (commands, undos, relay) })
        }

        pub(super) async fn dispatch(&self, id: &str, number: u32) -> anyhow::Result<()> {
            let mut tx = self.pool.begin().await?;
            answer(&self.courier, &mut tx, id, Some(number)).await?;
            Ok(tx.commit().await?)
        }

        pub(super) async fn statuses(&self) -> anyhow::Result<Vec<String>> {
            let select = sqlx::query_scalar("SELECT status FROM bookings ORDER BY id");
            Ok(select.fetch_all(&self.pool).await?)
        }
    }
}

#[tokio::test]
async fn saga_and_courier_agree_on_prompt_late_and_missing_replies() -> anyhow::Result<()> {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    let courier = Service::start(&broker, &mq).await?;
    let (pool, outbox) = database().await?;
    let store = SqliteSagaStore::new(pool.clone());
    store.create_table_if_absent().await?;
    let inbox = SqliteIdempotency::new(pool);
    inbox.create_table_if_absent().await?;
    broker.watch_outbox(outbox.clone());
    let saga = delivery(&mq, store, outbox.clone())?;
    let _replies = start(&mq, saga.clone(), inbox).await?;
    let _relay = OutboxRelay::builder(&mq, outbox).start();
    let _worker = saga.worker().owned_by(&mq).start();

    for city in ["Atlantis", "Lima", "Oslo"] {
        let _ = saga.start(city, &city.to_owned()).await?;
    }
    saga.pass_time(TWO_DAYS).await?;
    courier.dispatch("delivery/Lima", 7).await?;
    saga.pass_time(TWO_DAYS).await?;
    broker.wait_until_idle(DEADLINE).await?;

    let result = async |city: &str| timeout(DEADLINE, saga.run(city, &city.to_owned())).await;
    ensure!(result("Atlantis").await??.failed_at() == Some("book"));
    ensure!(result("Lima").await??.output().is_some_and(|label| label == "parcel 7 to Lima"));
    ensure!(result("Oslo").await??.compensated() == ["book"]);
    let statuses = courier.statuses().await?;
    ensure!(statuses == ["refused", "booked", "undone"], "{statuses:?}");
    Ok(mq.close().await?)
}

#[tokio::test]
async fn command_after_its_undo_books_nothing() -> anyhow::Result<()> {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await?;
    mq.declare_queue(&Queue::new("courier.answered")).await?;
    let courier = Service::start(&broker, &mq).await?;

    for queue in ["courier.unwanted", "courier.wanted"] {
        mq.send_to_queue(queue, "Lima").correlation_id("delivery/1").await?;
        broker.wait_until_idle(DEADLINE).await?;
    }
    courier.dispatch("delivery/1", 7).await?;
    broker.wait_until_idle(DEADLINE).await?;

    ensure!(courier.statuses().await? == ["undone"]);
    ensure!(broker.messages::<Option<u32>>("courier.answered").await?.is_empty());
    Ok(mq.close().await?)
}
