//! One replica of the guide's shop: a writer of keyed events, a default relay, and an ordered
//! subscription with an inbox.
//!
//! `scripts/check-rollback` also builds this file against the previous release, so it can use only
//! that API.

use std::{env, fs::File, process};

use acemq::{Client, Consumer, Event, Message, OutboxRelay, consume::Router};
use acemq_sql::{PostgresIdempotency, PostgresOutbox, PostgresTx};
use anyhow::Result;
use serde::{Deserialize, Serialize};
use sqlx::{PgConnection, PgPool, query};
use tokio::signal::unix::{SignalKind, signal};

use crate::billing;

/// The `number` counts the changes of all orders.
#[derive(Serialize, Deserialize)]
pub(crate) struct AddressChanged {
    pub(crate) order: i32,
    pub(crate) number: i32,
}

impl Event for AddressChanged {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.address_changed";

    fn ordering_key(&self) -> Option<String> {
        Some(self.order.to_string())
    }
}

/// A customer's request, which any replica carries out.
#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeAddress(pub(crate) AddressChanged);

impl Event for ChangeAddress {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.change_address";
}

/// Updates the order, and logs the change while the row is locked. The log is thus in commit order.
pub(crate) async fn update(connection: &mut PgConnection, changed: &AddressChanged) -> Result<()> {
    let update = "WITH updated AS (INSERT INTO orders VALUES ($1, $2) \
                  ON CONFLICT (id) DO UPDATE SET number = excluded.number RETURNING id, number) \
                  INSERT INTO changes (order_id, number) SELECT id, number FROM updated";
    query(update).bind(changed.order).bind(changed.number).execute(connection).await?;
    Ok(())
}

async fn change_address(
    (mq, outbox): (Client, PostgresOutbox),
    request: Message<ChangeAddress>,
    tx: &mut PostgresTx,
) -> Result<()> {
    let ChangeAddress(changed) = request.payload();
    // Before the update, so that only the key's lock orders the racing writers.
    outbox.add(tx, &mq.record(changed).await?).await?;
    update(tx, changed).await
}

async fn take_changes(mq: &Client, pool: &PgPool) -> Result<Consumer> {
    let router = Router::with_state((mq.clone(), PostgresOutbox::new(pool.clone())));
    let changes = mq.subscribe("changes", router.on_event(change_address));
    Ok(changes.in_transaction(PostgresIdempotency::new(pool.clone())).await?)
}

async fn relabel(event: Message<AddressChanged>, tx: &mut PostgresTx) -> Result<()> {
    let AddressChanged { order, number } = event.payload();
    let label = query("INSERT INTO labels (order_id, number) VALUES ($1, $2)");
    label.bind(order).bind(number).execute(&mut **tx).await?;
    Ok(())
}

async fn ship(mq: &Client, pool: &PgPool) -> Result<Consumer> {
    let shipping = mq.subscribe("shipping", Router::new().on_event(relabel));
    Ok(shipping.ordered().in_transaction(PostgresIdempotency::new(pool.clone())).await?)
}

mod on_demand {
    use super::*;

    /// Creates a file named after its process id once it has started.
    #[tokio::test]
    #[ignore = "the tests of the shop run it"]
    async fn runs_until_sigterm() -> Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let url = env::var("ACEMQ_SHOP_BROKER")?;
        let pool = PgPool::connect(&env::var("ACEMQ_SHOP_DATABASE")?).await?;
        let mq = acemq::connect(&*url).await?;
        let _shipping = ship(&mq, &pool).await?;
        let _changes = take_changes(&mq, &pool).await?;
        let _relay = OutboxRelay::builder(&mq, PostgresOutbox::new(pool.clone())).start();
        let billing = match env::var("ACEMQ_SHOP_BILLS_AS") {
            Ok(release) => Some(billing::start(&url, &pool, release).await?),
            Err(_) => None,
        };
        File::create(process::id().to_string())?;
        terminate.recv().await;
        if let Some((mq, _consumers)) = billing {
            mq.close().await?;
        }
        Ok(mq.close().await?)
    }
}
