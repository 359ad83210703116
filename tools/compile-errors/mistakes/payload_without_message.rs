async fn bill(_: OrderPlaced) -> anyhow::Result<()> {
    Ok(())
}

async fn start(mq: &Client) {
    mq.subscribe("billing", Router::new().on_event(bill)).await;
}
