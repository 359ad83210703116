async fn bill(_: Message<OrderPlaced>, _: u8) -> anyhow::Result<()> {
    Ok(())
}

async fn start(mq: &Client) {
    mq.subscribe("billing", Router::with_state(7_u8).on_event(bill)).await;
}
