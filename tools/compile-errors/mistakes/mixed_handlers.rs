async fn start(mq: &Client, inbox: PostgresIdempotency) {
    let router = Router::new().on_event(transactional).on("order.paid", plain);
    mq.subscribe("billing", router).in_transaction(inbox).await;
}
