// Indexes a product once, 30 seconds after the last change of a burst.
//
// Each change locks the product's row and moves a timer. If the changes never pause, the timer never fires. If
// that matters, store when the burst began, and stop moving the timer after a while.

use std::time::Duration;

use acemq::{Client, Event, Message};
use acemq_sql::{PostgresOutbox, PostgresTx};

#[derive(serde::Serialize, serde::Deserialize)]
struct ProductSettled(String);

impl Event for ProductSettled {
    const EXCHANGE: &str = "products";
    const TYPE: &str = "product.settled";
}

const QUIET: Duration = Duration::from_secs(30);

async fn changed(
    (mq, outbox): (Client, PostgresOutbox),
    product: Message<String>,
    tx: &mut PostgresTx,
) -> anyhow::Result<()> {
    let id = product.payload();
    // Without the lock, concurrent changes would each set a timer of their own.
    sqlx::query("SELECT FROM products WHERE id = $1 FOR UPDATE")
        .bind(id)
        .execute(&mut **tx)
        .await?;
    let settled = mq.record(&ProductSettled(id.clone())).after(QUIET).await?;
    let timer = outbox.set_timer(tx, &format!("product/{id}/settled"), &settled).await?;
    let update = sqlx::query("UPDATE products SET timer = $2 WHERE id = $1");
    update.bind(id).bind(timer).execute(&mut **tx).await?;
    Ok(())
}

async fn index(settled: Message<ProductSettled>, tx: &mut PostgresTx) -> anyhow::Result<()> {
    // A timer that was moved can still fire. It then has another id.
    let update =
        sqlx::query("UPDATE products SET indexed = indexed + 1 WHERE id = $1 AND timer = $2");
    update.bind(&settled.payload().0).bind(settled.id()).execute(&mut **tx).await?;
    Ok(())
}
