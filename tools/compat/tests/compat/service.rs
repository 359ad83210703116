//! The service that runs before the upgrade (in the generator) and after it (in the tests).

use std::{future::ready, path::PathBuf, time::Duration};

use acemq::{
    Client, Consumer, Envelope, Event, HandlerError, Headers, Json, Message, Queue, Recurring,
    RetryPolicy, Saga,
    claim_check::{ClaimCheck, FileClaimCheckStore},
    codec::Decode,
    consume::Router,
    encryption::{Encrypted, Keyring},
    partition::{PartitionedConsumer, Partitions},
    saga::{DurableSaga, SagaStatus, StepContext},
};
use acemq_sql::{HandlerTransaction, SqlDatabase, SqlIdempotency, SqlOutbox, SqlSagaStore};
use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use sqlx::Pool;
use testkit::eventually;
use tokio::{sync::mpsc, time::timeout};

use crate::DEADLINE;

/// For retentions and timeouts that must not expire while the fixtures are in use.
pub(crate) const DECADES: Duration = Duration::from_secs(50 * 365 * 86_400);
/// Does not fit in 32 bits.
pub(crate) const OFFSET: u64 = 5_000_000_000;
pub(crate) const SCHEMAS: [&str; 2] = [
    r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}"#,
    r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},{"name":"cents","type":"long"},{"name":"note","type":"string"}]}"#,
];
/// Two ordering keys in different partitions. JSON and SQL both escape the first.
pub(crate) const KEYS: [&str; 2] = ["Zoë's \"注文\" 100%", "order-2"];
pub(crate) const PARTITIONS: u32 = 4;
/// The queues of the subscriptions, and whether each is ordered.
pub(crate) const SUBSCRIPTIONS: [(&str, bool); 2] = [("accounts", true), ("billing", false)];
/// Two message types. The inbox stores the first as it is, and a hash of the second.
pub(crate) const TYPES: [&str; 2] = ["order.paid", "注文.paid"];
/// The stored saga instances.
pub(crate) const TRIPS: [(&str, SagaStatus); 6] = [
    ("completed", SagaStatus::Completed),
    ("compensating", SagaStatus::Compensating),
    ("crashed", SagaStatus::Running),
    ("new", SagaStatus::Running),
    ("retrying", SagaStatus::Running),
    ("waiting", SagaStatus::Waiting),
];

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    id: String,
    cents: i64,
    note: String,
}

impl Event for Order {
    const EXCHANGE: &str = "shop";
    const TYPE: &str = "OrderPlaced";

    fn ordering_key(&self) -> Option<String> {
        Some(KEYS[usize::from(self.id == "other")].to_owned())
    }
}

pub(crate) fn order(id: &str) -> Order {
    Order {
        id: id.to_owned(), cents: -9_007_199_254_740_993, note: "Zoë's \"注文\" 📦".to_owned()
    }
}

pub(crate) fn headers() -> Headers {
    [("tenant", "Zoë".into()), ("rank", (-7_i64).into()), ("gift", true.into())]
        .map(|(name, value)| (name.to_owned(), value))
        .into()
}

/// Sends, schedules or records the order `$id` with the envelope that the tests expect.
macro_rules! emit {
    ($to:ident.$how:ident($($first:expr)?) $(.$option:ident($value:expr))*, $id:expr) => {
        $to.$how($($first,)? &$crate::service::order($id))
            $(.$option($value))*
            .id($id)
            .message_type("OrderPlaced")
            .version(3)
            .correlation_id("checkout")
            .headers($crate::service::headers())
            .await?
    };
}
pub(crate) use emit;

pub(crate) fn retry() -> RetryPolicy {
    RetryPolicy::fixed(3, Duration::from_secs(30))
}

pub(crate) fn encrypted() -> Result<Encrypted<Json>> {
    Ok(Encrypted::new(Json, Keyring::new("fixture", [7; 32])?))
}

pub(crate) fn claim_check(directory: PathBuf) -> ClaimCheck<Json, FileClaimCheckStore> {
    ClaimCheck::new(Json, FileClaimCheckStore::new(directory))
}

pub(crate) async fn declare(mq: &Client) -> Result<()> {
    for name in ["orders", "reminders", "large", "secret", "avro", "rooms", "jobs"] {
        let queue = Queue::new(name).dead_letters();
        mq.declare_queue(&if name == "orders" { queue.retries(retry()) } else { queue }).await?;
    }
    Ok(())
}

/// A second outbox, whose records have ordering keys and due times.
pub(crate) fn ordered_outbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlOutbox<DB>> {
    Ok(SqlOutbox::new(pool.clone()).table("ordered_outbox")?)
}

/// A third outbox, with named timers.
pub(crate) fn timer_outbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlOutbox<DB>> {
    Ok(SqlOutbox::new(pool.clone()).table("timer_outbox")?)
}

/// Sets or moves a timer, whose payload is `order(name)`. Returns its message id.
pub(crate) async fn set_timer<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
    name: &str,
    delay: Duration,
) -> Result<String> {
    let record = mq.publisher("", "reminders").record(&order(name)).after(delay).await?;
    let mut transaction = pool.begin().await?;
    let id = timer_outbox(pool)?.set_timer(&mut transaction, name, &record).await?;
    transaction.commit().await?;
    Ok(id)
}

/// Subscribes to orders with the presets, and forwards them in the order handled.
pub(crate) async fn subscribe(
    mq: &Client,
    queue: &str,
    is_ordered: bool,
) -> Result<(Consumer, mpsc::UnboundedReceiver<Message<Order>>)> {
    let (sender, handled) = mpsc::unbounded_channel();
    let forward = move |order: Message<Order>| {
        ready(
            sender.send(order).map_err(|_| HandlerError::from(acemq::fatal("the test has ended"))),
        )
    };
    let subscribe = mq.subscribe(queue, Router::new().on_event(forward));
    Ok((if is_ordered { subscribe.ordered() } else { subscribe }.await?, handled))
}

/// Subscribes to orders through the partitions of the queue `shipping`.
pub(crate) async fn subscribe_in_partitions<F>(
    mq: &Client,
    handler: impl Fn(Message<Order>) -> F + Clone + Send + Sync + 'static,
) -> Result<PartitionedConsumer>
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    Ok(mq.subscribe("shipping", Router::new().on_event(handler)).partitions(PARTITIONS).await?)
}

/// A second inbox, whose rows have message types.
pub(crate) fn typed_inbox<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<SqlIdempotency<DB>> {
    Ok(SqlIdempotency::new(pool.clone()).table("typed_inbox")?.retention(DECADES))
}

/// Subscribes the queue `payments` to [`TYPES`], exactly once.
pub(crate) async fn subscribe_with_inbox<DB: SqlDatabase>(
    pool: &Pool<DB>,
    mq: &Client,
) -> Result<Consumer> {
    let handler = async |_: Message<u8>, _: &mut HandlerTransaction<DB>| anyhow::Ok(());
    let router = Router::new().on(TYPES[0], handler).on(TYPES[1], handler);
    Ok(mq.subscribe("payments", router).in_transaction(typed_inbox(pool)?).await?)
}

/// Partitions that may spread over replicas.
pub(crate) async fn unlimited_partitions(mq: &Client) -> Result<Partitions> {
    Ok(mq.partitions("journal", PARTITIONS).without_delivery_limit().await?)
}

/// Starts a schedule, which stores its next occurrence, and stops it.
pub(crate) async fn schedule<DB: SqlDatabase>(
    mq: &Client,
    outbox: &SqlOutbox<DB>,
    name: &str,
    interval: Duration,
) -> Result<()> {
    let (every, jobs) = (Recurring::every(name, interval), mq.publisher("", "jobs"));
    Ok(every.start_with(jobs, outbox.clone(), |_| order("job")).await?.close().await?)
}

pub(crate) async fn until_ready(mq: &Client, queue: &str, messages: u64) {
    eventually(
        queue,
        DEADLINE,
        async || matches!(mq.inspect_queue(queue).await, Ok(Some(it)) if it.messages == messages),
    )
    .await;
}

/// Consumes exactly the orders `ids` (sorted) from `queue`, and checks their payloads and envelopes.
pub(crate) async fn receive(
    mq: &Client,
    queue: &str,
    codec: impl Decode<Order>,
    ids: &[&str],
) -> Result<Vec<Message<Order>>> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let handler = move |message: Message<Order>| {
        let sent = sender
            .send(message)
            .map_err(|_| HandlerError::from(acemq::fatal("the test has ended")));
        async move { sent }
    };
    let consumer = mq.consumer::<Order>(queue).codec(codec).retry(retry()).start(handler).await?;
    let mut messages = Vec::new();
    for _ in ids {
        let next = timeout(DEADLINE, receiver.recv()).await;
        messages.extend(next.with_context(|| format!("wait for {ids:?} in {queue}"))?);
    }
    consumer.close().await?;
    messages.extend(receiver.try_recv());
    messages.sort_by(|one, other| one.id().cmp(other.id()));
    assert_orders(&messages, ids);
    Ok(messages)
}

pub(crate) fn assert_orders(messages: &[Message<Order>], ids: &[&str]) {
    assert_eq!(messages.iter().map(Message::id).collect::<Vec<_>>(), ids);
    for message in messages {
        assert_eq!(message.payload(), &order(message.id()));
        let envelope = message.envelope();
        assert_eq!((envelope.message_type(), envelope.version()), ("OrderPlaced", 3));
        assert_eq!(envelope.correlation_id(), "checkout");
        for (name, value) in headers() {
            assert_eq!(message.header(&name), Some(&value), "{name} of {}", message.id());
        }
    }
}

/// A three-step saga. `effect` stands for the external systems: it gets `"ID ACTION(INPUT) #ATTEMPT"`.
pub(crate) fn trip<DB: SqlDatabase, F>(
    pool: &Pool<DB>,
    mq: &Client,
    effect: impl Fn(String) -> F + Clone + Send + Sync + 'static,
) -> Result<DurableSaga<String, u32, SqlSagaStore<DB>>>
where
    F: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    let action = |name: &'static str| {
        let effect = effect.clone();
        move |input: String, step: StepContext| {
            let output = format!("{name}({input})");
            let done = effect(format!("{} {output} #{}", step.id(), step.attempt()));
            async move { done.await.map(|()| output) }
        }
    };
    let hourly = || RetryPolicy::fixed(3, Duration::from_secs(3_600));
    let undo = |name: &'static str| {
        let action = action(name);
        move |input: String, step: StepContext| {
            let done = action(input, step);
            async move { done.await.map(drop) }
        }
    };
    let rooms = mq.publisher::<String>("", "rooms");
    let send = async move |paid: String, _: StepContext| anyhow::Ok([rooms.record(&paid).await?]);
    let store = SqlSagaStore::new(pool.clone()).outbox(SqlOutbox::new(pool.clone()));
    let saga = Saga::durable("trip", store)
        .external_step("flight", action("book"), undo("void"))
        .external_compensation(undo("cancel"))
        .compensation_retry(hourly())
        .external_step("payment", action("pay"), undo("void"))
        .retry(hourly())
        .message_step("room", send.clone(), send)
        .timeout(DECADES);
    Ok(saga.build()?)
}

/// Answers the step `room` of an instance.
pub(crate) async fn book_room<DB: SqlDatabase>(
    pool: &Pool<DB>,
    saga: &DurableSaga<String, u32, SqlSagaStore<DB>>,
    id: &str,
    room: u32,
) -> Result<()> {
    let reply = Envelope::new("room.booked").with_correlation_id(format!("{}/{id}", saga.name()));
    let mut transaction = pool.begin().await?;
    saga.route_reply(&mut transaction, &reply, "room", Ok(room)).await?;
    Ok(transaction.commit().await?)
}

/// A saga whose only step can be in doubt. `effect` gets `"ID ACTION #ATTEMPT"`.
pub(crate) fn charge<DB: SqlDatabase>(
    pool: &Pool<DB>,
    effect: impl Fn(String) -> Result<(), HandlerError> + Clone + Send + Sync + 'static,
) -> Result<DurableSaga<u32, (), SqlSagaStore<DB>>> {
    let action = |name: &'static str| {
        let effect = effect.clone();
        move |_: u32, step: StepContext| {
            ready(effect(format!("{} {name} #{}", step.id(), step.attempt())))
        }
    };
    let hourly = || RetryPolicy::fixed(3, Duration::from_secs(3_600));
    let saga = Saga::durable("charge", SqlSagaStore::new(pool.clone()))
        .external_step("card", action("charge"), action("void"))
        .retry(hourly())
        .compensation_retry(hourly());
    Ok(saga.build()?)
}

/// Leaves the instance `stranded` of [`charge`], which a release with another input type has tried.
pub(crate) async fn strand<DB: SqlDatabase>(pool: &Pool<DB>) -> Result<()> {
    ensure!(
        charge(pool, |_| Ok(()))?.start("stranded", &100).await? == acemq::saga::SagaBegun::New
    );
    let changed = Saga::durable("charge", SqlSagaStore::new(pool.clone()));
    let card = async |_: bool, _: StepContext| anyhow::Ok(());
    let changed = changed.external_step("card", card, card).build()?;
    let run = changed.run("stranded", &true).await;
    ensure!(run.is_err_and(|error| error.kind() == acemq::ErrorKind::Decode));
    Ok(())
}
