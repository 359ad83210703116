use acemq::{Client, Event, Message, consume::Router};
use acemq_sql::{PostgresIdempotency, PostgresTx};

#[derive(serde::Serialize, serde::Deserialize)]
struct OrderPlaced(i64);

impl Event for OrderPlaced {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.placed";
}

async fn plain(_: Message<OrderPlaced>) -> anyhow::Result<()> {
    Ok(())
}

async fn transactional(_: Message<OrderPlaced>, _: &mut PostgresTx) -> anyhow::Result<()> {
    Ok(())
}
