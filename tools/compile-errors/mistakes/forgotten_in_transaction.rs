async fn start(mq: &Client) {
    mq.subscribe("billing", Router::new().on_event(transactional)).await;
}
