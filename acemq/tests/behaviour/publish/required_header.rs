//! A tenant header on every message.

use std::time::Duration;

use acemq::{
    Client, Envelope, ErrorKind, HandlerError, HeaderValue, Message, OutboxRelay, Queue, Recurring,
    Saga,
    outbox::MemoryOutboxStore,
    pipeline::Pipeline,
    saga::{MemorySagaStore, StepContext},
    testing::MemoryBroker,
};
use tokio::sync::mpsc::unbounded_channel;

tokio::task_local!(static TENANT: &'static str);

const MINUTE: Duration = Duration::from_secs(60);

async fn client(tenant: fn() -> Option<&'static str>) -> (MemoryBroker, Client) {
    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).required_header("tenant", tenant).await.unwrap();
    mq.declare_queue(&Queue::new("orders").dead_letters()).await.unwrap();
    (broker, mq)
}

fn of_task() -> Option<&'static str> {
    TENANT.try_with(|tenant| *tenant).ok()
}

fn tenant_of(envelope: &Envelope) -> Option<&str> {
    envelope.headers().get("tenant").and_then(HeaderValue::as_str)
}

#[tokio::test(start_paused = true)]
async fn required_header_is_on_every_kind_of_message() {
    let ((_broker, mq), (sender, mut seen)) = (client(|| Some("acme")).await, unbounded_channel());
    let note = move |message: Message<String>| {
        sender.send(message).unwrap();
        async { Ok::<_, HandlerError>(()) }
    };
    let _consumer = mq.consumer("orders").start(note.clone()).await.unwrap();
    let (orders, outbox) = (mq.publisher::<String>("", "orders"), MemoryOutboxStore::new());
    let _relay = OutboxRelay::builder(&mq, outbox.clone()).start();

    orders.send(&"send".into()).await.unwrap();
    orders.send_all([&"batch".into()]).await.unwrap();
    outbox.add(&orders.record(&"record".into()).await.unwrap());
    outbox.add(&orders.record(&"timer".into()).after(MINUTE).await.unwrap());
    outbox.add(&Message::for_test(()).record(&orders, &"follow-up".into()).await.unwrap());
    let scheduler = mq.scheduler().await.unwrap();
    scheduler.after(MINUTE, "", "orders", "scheduled").await.unwrap();
    let pipeline =
        Pipeline::<String>::builder(&mq, "intake").last("only", note).start().await.unwrap();
    pipeline.send(&"run".into()).await.unwrap();
    let publisher = orders.clone();
    let saga = Saga::durable("order", MemorySagaStore::new().outbox(outbox.clone()))
        .message_action::<()>("ask", async move |text: String, _: StepContext| {
            anyhow::Ok([publisher.record(&text).await?])
        })
        .pivot()
        .build()
        .unwrap();
    let _worker = saga.worker().start();
    _ = saga.start("o-1", &"saga".to_owned()).await.unwrap();
    let report = Recurring::every("report", 10 * MINUTE);
    let _report = report.start_with(orders, outbox, |_| "recurring".to_owned()).await.unwrap();

    let mut missing = vec![
        "send",
        "batch",
        "record",
        "timer",
        "follow-up",
        "scheduled",
        "run",
        "saga",
        "recurring",
    ];
    while !missing.is_empty() {
        let message = tokio::time::timeout(20 * MINUTE, seen.recv()).await.unwrap().unwrap();
        assert_eq!(tenant_of(message.envelope()), Some("acme"), "{}", message.payload());
        missing.retain(|kind| kind != message.payload());
    }
}

#[tokio::test]
async fn required_header_comes_from_message_then_cause_then_provider() {
    let (broker, mq) = client(of_task).await;
    let cause = Envelope::new("t").with_header("tenant", "cause").unwrap();
    let send = || mq.send_to_queue("orders", "o-1");
    let sends = async {
        send().header("tenant", "own").caused_by(&cause).await.unwrap();
        send().caused_by(&cause).header("tenant", "own").await.unwrap();
        send().caused_by(&cause).await.unwrap();
        send().caused_by(&Envelope::new("t")).await.unwrap();
    };
    TENANT.scope("task", sends).await;
    let sent = Vec::from_iter(broker.queue("orders").unwrap().iter().map(|it| it.envelope()));
    let tenants = Vec::from_iter(sent.iter().filter_map(tenant_of));
    assert_eq!(tenants, ["own", "own", "cause", "task"]);
}

#[tokio::test]
async fn request_and_reply_inherit_required_header() {
    let (_broker, mq) = client(of_task).await;
    let echo = async |request: Message<u32>| Ok(*request.payload());
    let _responder = mq.consumer("orders").respond(echo).await.unwrap();
    let requests = mq.requester().await.unwrap().to::<u32, u32>("", "orders");
    let cause = Envelope::new("t").with_header("tenant", "acme").unwrap();
    let reply = requests.request(&1).caused_by(&cause).message().await.unwrap();
    assert_eq!(tenant_of(reply.envelope()), Some("acme"));
}

#[tokio::test]
async fn required_header_without_value_fails_send_and_record() {
    for provider in [of_task, || Some(TENANT.get())] {
        let (broker, mq) = client(provider).await;
        let orders = mq.publisher::<u32>("", "orders");
        for error in [orders.send(&1).await.unwrap_err(), orders.record(&1).await.unwrap_err()] {
            assert_eq!(error.kind(), ErrorKind::Encode);
            assert!(error.to_string().contains("required header \"tenant\""), "{error}");
        }
        assert!(broker.queue("orders").unwrap().is_empty());
    }
}
