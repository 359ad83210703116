async fn bill(_: Message<OrderPlaced>) {}

async fn start(mq: &Client) {
    mq.subscribe("billing", Router::new().on_event(bill)).await;
}
