struct OrderPaid;

impl Event for OrderPaid {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.paid";
}

async fn bill(_: Message<OrderPaid>) -> anyhow::Result<()> {
    Ok(())
}

async fn start(mq: &Client) {
    mq.subscribe("billing", Router::new().on_event(bill)).await;
}
