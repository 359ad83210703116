async fn start(mq: &Client, inbox: PostgresIdempotency) {
    mq.subscribe("billing", Router::new().on_event(plain)).in_transaction(inbox).await;
}
