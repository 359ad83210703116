//! Handlers that select a tenant's database with `USE`.

use std::time::Duration;

use acemq::{Message, consume::Router, testing::MemoryBroker};
use acemq_sql::{MySqlIdempotency, MySqlTx};
use sqlx::{AssertSqlSafe, MySqlConnection, MySqlPool, mysql::MySqlPoolOptions};

const SOON: Duration = Duration::from_secs(30);

async fn run(connection: &mut MySqlConnection, sql: String) -> sqlx::Result<()> {
    sqlx::Executor::execute(connection, AssertSqlSafe(sql)).await.map(drop)
}

/// The payload names the tenant's database.
async fn book(order: Message<String>, tx: &mut MySqlTx) -> anyhow::Result<()> {
    Ok(run(tx, format!("USE {}; INSERT INTO effects VALUES (1)", order.payload())).await?)
}

async fn book_all(orders: Vec<Message<String>>, tx: &mut MySqlTx) -> anyhow::Result<()> {
    for order in orders {
        book(order, tx).await?;
    }
    Ok(())
}

/// A pool whose hooks select `database`, whatever its URL says.
async fn pool_on(url: &str, database: &str) -> MySqlPool {
    let on_connect = format!("USE {database}");
    let on_acquire = on_connect.clone();
    MySqlPoolOptions::new()
        .after_connect(move |connection, _| Box::pin(run(connection, on_connect.clone())))
        .before_acquire(move |connection, _| {
            let select = run(connection, on_acquire.clone());
            Box::pin(async move { select.await.map(|()| true) })
        })
        .connect(url)
        .await
        .unwrap()
}

async fn handle_each_order_once(tenant_url: &str) {
    let tenant = tenant_url.rsplit('/').next().unwrap();
    let tenant_pool = MySqlPool::connect(tenant_url).await.unwrap();
    let admin = &mut tenant_pool.acquire().await.unwrap();
    // The name needs quoting, and looks like a placeholder.
    let home = format!("`{tenant}-``$1é`");
    run(admin, format!("CREATE TABLE effects (n INT); CREATE DATABASE {home}")).await.unwrap();
    let inbox =
        MySqlIdempotency::new(pool_on(tenant_url, &home).await).retention(Duration::from_hours(1));
    inbox.create_table_if_absent().await.unwrap();

    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).await.unwrap();
    let single = mq.subscribe("single", Router::new().on("single", book));
    let single = single.in_transaction(inbox.clone()).await.unwrap();
    mq.declare_queue(&acemq::Queue::new("batch").dead_letters()).await.unwrap();
    let batch = mq.consumer::<String>("batch").batch(2, SOON);
    let batch = batch.start_in_transaction(inbox, book_all).await.unwrap();
    let send_twice = async |ids: [&str; 2], total: u64| {
        for (queue, consumer) in [("single", &single), ("batch", &batch)] {
            for _ in 0..2 {
                for id in ids {
                    mq.send_to_queue(queue, tenant).id(id).await.unwrap();
                }
                broker.wait_until_idle(SOON).await.unwrap();
            }
            let counters = consumer.counters();
            assert_eq!((counters.acknowledged, counters.duplicates), (2 * total, total), "{queue}");
        }
    };
    send_twice(["a", "b"], 2).await;
    // The tenant's own inbox must not receive the write.
    MySqlIdempotency::new(tenant_pool.clone()).create_table_if_absent().await.unwrap();
    send_twice(["c", "d"], 4).await;
    // An expired key is taken over by other statements.
    let expire = format!("UPDATE {home}.acemq_idempotency SET expires_at = '2020-01-01'");
    run(admin, expire).await.unwrap();
    send_twice(["a", "b"], 6).await;

    let effects = sqlx::query_scalar::<_, i64>("SELECT count(*) FROM effects");
    assert_eq!(effects.fetch_one(&tenant_pool).await.unwrap(), 12);
    mq.close().await.unwrap();
    run(admin, format!("DROP DATABASE {home}")).await.unwrap();
}

mod mariadb {
    #[tokio::test]
    #[ignore = "needs MariaDB"]
    async fn use_in_handler_confirms_key_where_it_was_claimed() {
        let tenant = testkit::MariaDbDatabase::create().await;
        super::handle_each_order_once(tenant.url()).await;
    }
}

mod mysql {
    #[tokio::test]
    #[ignore = "needs MySQL"]
    async fn use_in_handler_confirms_key_where_it_was_claimed() {
        let tenant = testkit::MySqlDatabase::create().await;
        super::handle_each_order_once(tenant.url()).await;
    }
}
