static TOTAL: std::sync::Mutex<i64> = std::sync::Mutex::new(0);

async fn bill(order: Message<OrderPlaced>) -> anyhow::Result<()> {
    let total = TOTAL.lock();
    plain(order).await
}

async fn start(mq: &Client) {
    mq.subscribe("billing", Router::new().on_event(bill)).await;
}
