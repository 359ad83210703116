//! Renames a subscription and moves a handler as `docs/how-to/renaming.md` says, on three replicas
//! with a backlog.

manual::block!("how_to_renaming", 1);

use acemq::{Queue, Subscribe, consume::router::Kind, management::Management};
use anyhow::ensure;
use sqlx::PgPool;
use testkit::{BrokerVersion, PostgresDatabase, Proxy, VirtualHost, eventually};

use crate::DEADLINE;

/// A charge is slower than a send, so each deploy meets a backlog.
const TABLES: &str = "
    CREATE TABLE charges (id int, position serial, pause text DEFAULT pg_sleep(0.02)::text);
    CREATE TABLE parcels (id int)";

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPacked(i32);

impl Event for OrderPacked {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.packed";
}

async fn ship(order: Message<OrderPacked>, tx: &mut PostgresTx) -> anyhow::Result<()> {
    let insert = sqlx::query("INSERT INTO parcels VALUES ($1)").bind(order.payload().0);
    insert.execute(&mut **tx).await?;
    Ok(())
}

struct Shop {
    mq: Client,
    pool: PgPool,
    /// The clients of the replicas, oldest first, with their consumers.
    replicas: Vec<(Client, Vec<Consumer>, Proxy)>,
    orders: i32,
    host: VirtualHost,
    _database: PostgresDatabase,
}

impl Shop {
    async fn open() -> anyhow::Result<Self> {
        let host = VirtualHost::create(BrokerVersion::V4).await;
        let database = PostgresDatabase::create().await;
        let pool = PgPool::connect(database.url()).await?;
        sqlx::raw_sql(TABLES).execute(&pool).await?;
        PostgresIdempotency::new(pool.clone()).create_table_if_absent().await?;
        let mq = acemq::connect(host.url()).await?;
        Ok(Self { mq, pool, replicas: Vec::new(), orders: 0, host, _database: database })
    }

    /// Replaces the replicas one by one. Orders arrive while each new one runs beside the old ones.
    async fn deploy<Consumers: Into<Vec<Consumer>>>(
        &mut self,
        release: impl AsyncFn(&Client, PostgresIdempotency) -> acemq::Result<Consumers>,
    ) -> anyhow::Result<()> {
        for _ in 0..3 {
            // One process may run two routers on a queue only at different addresses.
            let proxy = Proxy::in_front_of(&self.host.url()).await;
            let mq = acemq::connect(proxy.url_for(&self.host.url())).await?;
            let consumers = release(&mq, PostgresIdempotency::new(self.pool.clone())).await?;
            self.replicas.push((mq, consumers.into(), proxy));
            let orders = Vec::from_iter((1..=15).map(|n| OrderPlaced { id: self.orders + n }));
            self.mq.event_publisher().send_all(&orders).await?;
            self.orders += 15;
            if self.replicas.len() > 3 {
                self.replicas.remove(0).0.close().await?;
            }
        }
        Ok(())
    }

    /// The second step.
    async fn unbind_and_drain(&self) -> anyhow::Result<()> {
        self.mq.unbind("billing", OrderPlaced::EXCHANGE, OrderPlaced::TYPE).await?;
        self.charges().await.map(drop)
    }

    /// Waits until every order is charged and the queues are empty. Returns the charges in order.
    async fn charges(&self) -> anyhow::Result<Vec<i32>> {
        eventually("every order is charged", DEADLINE, async || {
            let count = sqlx::query_scalar("SELECT count(DISTINCT id)::int FROM charges");
            count.fetch_one(&self.pool).await.is_ok_and(|count: i32| count == self.orders)
        })
        .await;
        crate::holds(&self.mq, "billing", 0).await;
        let charges = sqlx::query_scalar("SELECT id FROM charges ORDER BY position");
        Ok(charges.fetch_all(&self.pool).await?)
    }

    async fn expect_one_charge_each(&self) -> anyhow::Result<()> {
        let mut charges = self.charges().await?;
        charges.sort_unstable();
        ensure!(charges.iter().copied().eq(1..=self.orders), "{charges:?}");
        let management = Management::at(self.host.management_url()).build()?;
        let bindings = management.bindings_of("billing").await?;
        ensure!(bindings.iter().all(|it| it.routing_key != OrderPlaced::TYPE), "{bindings:?}");
        Ok(())
    }
}

fn with_old_keys<S, K: Kind>(subscribe: Subscribe<S, K>) -> Subscribe<S, K> {
    subscribe.consumer(|consumer| consumer.key_shared_with_family().idempotency_key(key))
}

mod slow {
    use super::*;

    #[tokio::test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    async fn renamed_subscription_charges_each_order_once() -> anyhow::Result<()> {
        let mut shop = Shop::open().await?;
        shop.deploy(async |mq, inbox| {
            let billing = mq.subscribe("billing", Router::new().on_event(charge));
            Ok([billing.in_transaction(inbox).await?])
        })
        .await?;
        shop.deploy(start).await?;
        shop.unbind_and_drain().await?;
        // A restart must not bind the old queue again.
        shop.deploy(start).await?;
        shop.deploy(async |mq, inbox| {
            let invoicing = mq.subscribe("invoicing", Router::new().on_event(charge));
            Ok([with_old_keys(invoicing).in_transaction(inbox).await?])
        })
        .await?;
        shop.expect_one_charge_each().await
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    async fn moved_handler_and_its_new_neighbour_take_effect_once() -> anyhow::Result<()> {
        let mut shop = Shop::open().await?;
        shop.deploy(async |mq, inbox| {
            let billing = mq.subscribe("billing", Router::new().on_event(charge));
            let shipping = mq.subscribe("shipping", Router::new().on_event(ship));
            let billing = billing.in_transaction(inbox.clone()).await?;
            Ok([billing, shipping.in_transaction(inbox).await?])
        })
        .await?;
        let parcels = async |pool: &PgPool| -> Vec<i32> {
            let parcels = sqlx::query_scalar("SELECT id FROM parcels ORDER BY id");
            parcels.fetch_all(pool).await.unwrap_or_default()
        };
        shop.mq.send(&OrderPacked(1)).id("packed/1").await?;
        eventually("it is shipped", DEADLINE, async || parcels(&shop.pool).await == [1]).await;

        let shipping = async |mq: &Client, inbox: PostgresIdempotency| {
            let router = Router::new().on_event(ship).on_event(charge);
            with_old_keys(mq.subscribe("shipping", router)).in_transaction(inbox).await
        };
        shop.deploy(async |mq, inbox| {
            let billing = mq.subscribe("billing", Router::new().on(OrderPlaced::TYPE, charge));
            Ok([shipping(mq, inbox.clone()).await?, billing.in_transaction(inbox).await?])
        })
        .await?;
        // A duplicate of what the first release has handled.
        shop.mq.send(&OrderPacked(1)).id("packed/1").await?;
        shop.mq.send(&OrderPacked(2)).await?;
        shop.unbind_and_drain().await?;
        shop.deploy(async |mq, inbox| Ok([shipping(mq, inbox).await?])).await?;
        shop.expect_one_charge_each().await?;
        ensure!(parcels(&shop.pool).await == [1, 2]);
        Ok(())
    }

    #[tokio::test]
    #[ignore = "needs RabbitMQ and PostgreSQL"]
    async fn renamed_ordered_subscription_keeps_its_order() -> anyhow::Result<()> {
        let mut shop = Shop::open().await?;
        shop.deploy(async |mq, inbox| {
            let billing = mq.subscribe("billing", Router::new().on_event(charge));
            Ok([billing.ordered().in_transaction(inbox).await?])
        })
        .await?;
        shop.deploy(async |mq, inbox| {
            let invoicing = Router::new().on_event(charge);
            mq.declare(&invoicing.topology(Queue::new("invoicing").ordered())).await?;
            let billing = mq.subscribe("billing", Router::new().on(OrderPlaced::TYPE, charge));
            Ok([billing.ordered().in_transaction(inbox).await?])
        })
        .await?;
        shop.unbind_and_drain().await?;
        shop.deploy(async |mq, inbox| {
            let invoicing = mq.subscribe("invoicing", Router::new().on_event(charge));
            Ok([with_old_keys(invoicing).ordered().in_transaction(inbox).await?])
        })
        .await?;
        shop.expect_one_charge_each().await?;
        ensure!(shop.charges().await?.is_sorted());
        Ok(())
    }
}
