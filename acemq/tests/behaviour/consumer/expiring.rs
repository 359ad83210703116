//! Messages whose expiration passes while acemq lets them wait.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    Client, ConsumerBuilder, Message, OutboxRelay, Queue, RetryPolicy,
    consume::{OnFailure, RateLimit, Router},
    idempotency::MemoryIdempotencyStore,
    outbox::MemoryOutboxStore,
    pipeline::Pipeline,
    testing::MemoryBroker,
};
use futures_util::StreamExt as _;
use lapin::{
    BasicProperties,
    types::{AMQPValue, FieldTable},
};
use testkit::{
    eventually,
    stores::{Call, MemoryDatabase, Scripted, Tx},
};
use tokio::time::{Instant, sleep};

use super::fixture::{Fixture, SOON, recorder, settled};
use crate::{on_every_broker, on_every_rabbitmq, support::wire};

const EXPIRATION: Duration = Duration::from_secs(10);
/// A message can wait this long once, but not twice.
const WAIT: Duration = Duration::from_secs(6);
/// The TTL of a queue on a real broker.
const PASS: Duration = Duration::from_millis(600);
const HOUR: Duration = Duration::from_hours(1);

/// Fails its first `failures` runs.
#[derive(Clone)]
struct Mailer {
    failures: u32,
    error: fn() -> anyhow::Error,
    runs: Arc<AtomicU32>,
}

impl Mailer {
    fn new(failures: u32, error: fn() -> anyhow::Error) -> Self {
        Self { failures, error, runs: Arc::default() }
    }

    async fn mail(self, _: Message<u32>) -> anyhow::Result<()> {
        let run = self.runs.fetch_add(1, Ordering::SeqCst);
        if run < self.failures { Err((self.error)()) } else { Ok(()) }
    }

    async fn mail_slowly(self, code: Message<u32>) -> anyhow::Result<()> {
        sleep(WAIT).await;
        self.mail(code).await
    }

    async fn mail_all(self, codes: Vec<Message<u32>>) -> anyhow::Result<()> {
        for code in codes {
            self.clone().mail(code).await?;
        }
        Ok(())
    }

    fn runs(&self) -> u32 {
        self.runs.load(Ordering::SeqCst)
    }
}

fn failure() -> anyhow::Error {
    anyhow::anyhow!("the mail server is down")
}

async fn connected(broker: &MemoryBroker) -> Client {
    let mq = acemq::connect(broker.url()).await.unwrap();
    mq.declare_queue(&Queue::new("codes").ordered()).await.unwrap();
    mq
}

fn dead_letters(broker: &MemoryBroker) -> usize {
    broker.queue("codes.dlq").unwrap().len()
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn message_that_expires_while_it_waits_is_dead_lettered_unhandled() {
    const IN_PLACE: OnFailure = OnFailure::retry_in_place(5, WAIT).then_skip();
    let consumers: [fn(ConsumerBuilder<u32>) -> ConsumerBuilder<u32>; 3] = [
        |it| it.retry(RetryPolicy::fixed(5, WAIT)),
        |it| it.ordered_by_key().on_failure(IN_PLACE),
        |it| it.reject_failures(IN_PLACE),
    ];
    let errors: [fn() -> anyhow::Error; 3] =
        [failure, || acemq::snooze(WAIT).into(), || acemq::retry_after(WAIT, "throttled").into()];
    for (number, configure) in consumers.into_iter().enumerate() {
        for (error, failures) in errors.into_iter().flat_map(|error| [(error, 1), (error, 2)]) {
            let (broker, mailer) = (MemoryBroker::new(), Mailer::new(failures, error));
            let mq = connected(&broker).await;
            let consumer = configure(mq.consumer("codes")).with_state(mailer.clone());
            let _consumer = consumer.start(Mailer::mail).await.unwrap();
            mq.send_to_queue("codes", &1).expiration(EXPIRATION).await.unwrap();
            sleep(HOUR).await;
            let expected = (2, usize::from(failures == 2));
            assert_eq!((mailer.runs(), dead_letters(&broker)), expected, "{number}: {}", error());
            mq.close().await.unwrap();
        }
    }
}

async fn send_codes(mq: &Client, count: u32) {
    let codes = mq.publisher::<u32>("", "codes").message_type("code").expiration(EXPIRATION);
    codes.send_all(&Vec::from_iter(0..count)).await.unwrap();
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn message_that_expires_in_the_prefetch_is_dead_lettered_unhandled() {
    for kind in ["unordered", "ordered", "partitions", "batches", "deliveries"] {
        let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
        let mq = acemq::connect(broker.url()).await.unwrap();
        let router = Router::with_state(mailer.clone()).on("code", Mailer::mail_slowly);
        let subscribe = mq.subscribe("codes", router).concurrency(1);
        let mail_both = async |mailer: Mailer, codes: Vec<Message<u32>>| {
            sleep(2 * WAIT).await;
            mailer.mail_all(codes).await
        };
        let _running: Box<dyn Send> = match kind {
            "unordered" => Box::new(subscribe.await.unwrap()),
            "ordered" => Box::new(subscribe.ordered().await.unwrap()),
            "partitions" => Box::new(subscribe.partitions(1).await.unwrap()),
            "batches" => {
                mq.declare_queue(&Queue::new("codes").dead_letters()).await.unwrap();
                let batches = mq.consumer("codes").batch(2, WAIT).with_state(mailer.clone());
                Box::new(batches.start(mail_both).await.unwrap())
            }
            _ => {
                mq.declare_queue(&Queue::new("codes").dead_letters()).await.unwrap();
                let (mut codes, mailer) =
                    (mq.consumer("codes").deliveries().await.unwrap(), mailer.clone());
                Box::new(tokio::spawn(async move {
                    while let Some((code, acker)) = codes.next().await {
                        mailer.clone().mail_slowly(code).await.unwrap();
                        acker.ack();
                    }
                }))
            }
        };
        send_codes(&mq, 8).await;
        sleep(HOUR).await;
        let dead = if kind == "partitions" { "codes.p0.dlq" } else { "codes.dlq" };
        assert_eq!((mailer.runs(), broker.queue(dead).unwrap().len()), (2, 6), "{kind}");
        mq.close().await.unwrap();
    }
}

/// Otherwise an overloaded consumer would spend all its starts on them, and handle nothing.
#[tokio::test(start_paused = true)]
async fn expired_messages_use_none_of_the_rate_limit() {
    for kind in ["unordered", "ordered", "batches"] {
        let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
        let mq = connected(&broker).await;
        let consumer = mq.consumer("codes").prefetch(100).rate_limit(RateLimit::per_second(1));
        let start = match kind {
            "unordered" => consumer.with_state(mailer.clone()).start(Mailer::mail),
            "ordered" => consumer.ordered_by_key().with_state(mailer.clone()).start(Mailer::mail),
            _ => consumer.batch(2, WAIT).with_state(mailer.clone()).start(Mailer::mail_all),
        };
        let _consumer = start.await.unwrap();
        // Three times the limit.
        let started = Instant::now();
        while started.elapsed() < Duration::from_mins(1) {
            send_codes(&mq, 1).await;
            sleep(Duration::from_millis(333)).await;
        }
        assert!((58..=62).contains(&mailer.runs()), "{kind}: {}", mailer.runs());
        assert!(dead_letters(&broker) >= 80, "{kind}: {}", dead_letters(&broker));
        mq.close().await.unwrap();
    }
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn message_that_expires_during_rate_limit_pause_is_dead_lettered_unhandled() {
    let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
    let (mq, limit) = (connected(&broker).await, RateLimit::per_second(10));
    let consumer = mq.consumer("codes").rate_limit(limit.clone()).with_state(mailer.clone());
    let _consumer = consumer.start(Mailer::mail).await.unwrap();
    limit.pause(2 * EXPIRATION).await.unwrap();
    send_codes(&mq, 3).await;
    sleep(HOUR).await;
    assert_eq!((mailer.runs(), dead_letters(&broker)), (0, 3));
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn message_that_expires_during_inbox_outage_is_dead_lettered_unhandled() {
    let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
    let (mq, inbox) = (connected(&broker).await, Scripted::new(MemoryIdempotencyStore::new()));
    let consumer = mq.consumer("codes").idempotent(inbox.clone()).with_state(mailer.clone());
    let _consumer = consumer.start(Mailer::mail).await.unwrap();
    inbox.fail(Call::Any);
    send_codes(&mq, 1).await;
    sleep(2 * EXPIRATION).await;
    inbox.restore(Call::Any);
    sleep(HOUR).await;
    assert_eq!((mailer.runs(), dead_letters(&broker)), (0, 1));
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn retry_whose_wait_is_ended_by_hand_keeps_its_deadline() {
    for (waited, expected) in [(WAIT, (2, 0)), (2 * WAIT, (1, 1))] {
        let (broker, mailer) = (MemoryBroker::new(), Mailer::new(1, failure));
        let mq = connected(&broker).await;
        let consumer = mq.consumer("codes").retry(RetryPolicy::fixed(2, HOUR));
        let _consumer = consumer.with_state(mailer.clone()).start(Mailer::mail).await.unwrap();
        send_codes(&mq, 1).await;
        sleep(waited).await;
        // As `acemq retries now` does.
        let now = mq.replay("codes").out_of("codes.retry.quorum.1h").keep_attempts();
        assert_eq!(now.into_queue("codes").allow_reorder().await.unwrap().moved, 1);
        sleep(WAIT).await;
        assert_eq!((mailer.runs(), dead_letters(&broker)), expected);
    }
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn forwarded_copy_outlasts_its_deadline_in_queue_without_dead_letter_exchange() {
    let broker = MemoryBroker::new();
    let mq = connected(&broker).await;
    mq.declare_queue(&Queue::new("review")).await.unwrap();
    let pass_on =
        async |mq: Client, code: Message<u32>| mq.forward("", "review", &code).await.map(drop);
    let _consumer = mq.consumer("codes").with_state(mq.clone()).start(pass_on).await.unwrap();
    send_codes(&mq, 1).await;
    sleep(HOUR).await;
    assert_eq!(broker.queue("review").unwrap().len(), 1);
}

on_every_rabbitmq! {
    // That release gave a forwarded copy the time that was left, beside its deadline.
    async fn forwarded_copy_of_0_3_counts_from_its_delivery(broker: Broker) {
        let Fixture { mq, queue } = &Fixture::new(&broker).await;
        let (record, _) = recorder::<u32>();
        let consumer = mq.consumer(queue).start(record).await.unwrap();
        let mut headers = FieldTable::default();
        headers.insert("x-acemq-expires-at".into(), AMQPValue::LongLongInt(1));
        let copy = |headers| {
            BasicProperties::default().with_expiration("600000".into()).with_headers(headers)
        };
        wire::put(&broker, queue, copy(headers.clone()), b"1").await;
        settled(&consumer, 1).await;

        headers.insert("x-acemq-expired".into(), AMQPValue::Boolean(true));
        wire::put(&broker, queue, copy(headers), b"1").await;
        eventually("it is dead-lettered", SOON, async || consumer.counters().rejected == 1).await;
        mq.close().await.unwrap();
    }
}

on_every_broker! {
    async fn expired_retry_is_dead_lettered_and_its_replay_is_handled(broker: Broker) {
        let (fixture, mailer) = (Fixture::new(&broker).await, Mailer::new(1, failure));
        let Fixture { mq, queue } = &fixture;
        let consumer = mq.consumer(queue).retry(RetryPolicy::fixed(2, Duration::from_secs(2)));
        let consumer = consumer.with_state(mailer.clone()).start(Mailer::mail).await.unwrap();
        mq.send_to_queue(queue, &1).expiration(Duration::from_secs(1)).await.unwrap();
        let has_ended = async || consumer.counters().rejected + consumer.counters().acknowledged > 0;
        eventually("the retry has ended", SOON, has_ended).await;
        assert_eq!(mailer.runs(), 1);

        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        assert_eq!(mq.replay(queue).await.unwrap().moved, 1);
        eventually("it is handled", SOON, async || consumer.counters().acknowledged == 1).await;
        mq.close().await.unwrap();
    }

    // promise: RT-14
    async fn forwarded_copy_that_returns_from_delay_queue_keeps_deadline(broker: Broker) {
        let Fixture { mq, queue } = &Fixture::new(&broker).await;
        let later = broker.name("later");
        let delay = Queue::new(&*later).classic().message_ttl(PASS).dead_letter_exchange("");
        mq.declare_queue(&delay.dead_letter_routing_key(queue)).await.unwrap();
        let postpone = async |(mq, later): (Client, String), code: Message<u32>| {
            mq.forward("", later, &code).await.map(drop)
        };
        let consumer = mq.consumer(queue).with_state((mq.clone(), later));
        let consumer = consumer.start(postpone).await.unwrap();
        mq.send_to_queue(queue, &1).expiration(Duration::from_secs(1)).await.unwrap();
        eventually("it is dead-lettered", SOON, async || consumer.counters().rejected == 1).await;
        mq.close().await.unwrap();
    }

    async fn forwarded_copy_that_expires_reaches_reader_of_custom_dead_letter_queue(broker: Broker) {
        let (triage, expired) = (Fixture::new(&broker).await, Fixture::new(&broker).await);
        let (mq, unread) = (&triage.mq, broker.name("unread"));
        let queue = Queue::new(&*unread).classic().message_ttl(2 * PASS).dead_letter_exchange("");
        mq.declare_queue(&queue.dead_letter_routing_key(&*expired.queue)).await.unwrap();
        let consumer = mq.consumer(&*triage.queue).with_state((mq.clone(), unread));
        let pass_on = async |(mq, unread): (Client, String), code: Message<u32>| {
            mq.forward("", unread, &code).await.map(drop)
        };
        let _consumer = consumer.start(pass_on).await.unwrap();
        let send = mq.send_to_queue(&triage.queue, &1).id("code");
        send.expiration(Duration::from_secs(1)).await.unwrap();
        assert_eq!(expired.take(&expired.queue).await.id(), "code");
        mq.close().await.unwrap();
    }
}

/// Takes as many seconds as its payload says.
async fn render(code: Message<u32>) -> anyhow::Result<bool> {
    sleep(Duration::from_secs((*code.payload()).into())).await;
    Ok(true)
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn forwarded_copy_keeps_the_deadline() {
    async fn triage(mq: Client, code: Message<u32>) -> anyhow::Result<()> {
        let copy = mq.forward("", "codes", &code);
        render(code).await?;
        copy.await?;
        Ok(())
    }

    // The seconds in the first handler and in the second queue.
    for (working, waiting, is_mailed) in [(6, 0, true), (11, 0, false), (6, 12, false)] {
        let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
        let mq = connected(&broker).await;
        mq.declare_queue(&Queue::new("triage").dead_letters()).await.unwrap();
        let _triage = mq.consumer("triage").with_state(mq.clone()).start(triage).await.unwrap();
        mq.send_to_queue("triage", &working).expiration(EXPIRATION).await.unwrap();
        sleep(Duration::from_secs(waiting)).await;
        let consumer = mq.consumer("codes").with_state(mailer.clone());
        let _consumer = consumer.start(Mailer::mail).await.unwrap();
        sleep(HOUR).await;
        let expected = if is_mailed { (1, 0) } else { (0, 1) };
        assert_eq!((mailer.runs(), dead_letters(&broker)), expected, "{working} {waiting}");
    }
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn run_that_expires_in_a_step_is_dead_lettered_at_the_next() {
    async fn render_in(code: Message<u32>, _: &mut Tx) -> anyhow::Result<bool> {
        render(code).await
    }

    // The seconds in each of two steps, and the step at which the run ends.
    let runs = [(4, None), (6, Some("mail")), (11, Some("sign"))];
    for (has_outbox, (working, end)) in
        [false, true].into_iter().flat_map(|it| runs.map(|run| (it, run)))
    {
        let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
        let (mq, database) = (connected(&broker).await, MemoryDatabase::default());
        let steps = Pipeline::builder(&mq, "login").with_state(mailer.clone());
        let steps = steps.with_inbox(database.clone(), database.clone());
        let steps = match has_outbox {
            true => steps.filter("render", render_in).filter("sign", render_in),
            false => steps.filter("render", render).filter("sign", render),
        };
        let _login = steps.last("mail", Mailer::mail).start().await.unwrap();
        let _relay = OutboxRelay::builder(&mq, database.outbox.clone()).start();
        mq.publisher::<u32>("login", "render").expiration(EXPIRATION).send(&working).await.unwrap();
        sleep(HOUR).await;
        let has_dead_letter =
            |step: &&str| !broker.queue(&format!("login.{step}.dlq")).unwrap().is_empty();
        let ended = ["render", "sign", "mail"].into_iter().find(has_dead_letter);
        assert_eq!((mailer.runs(), ended), (end.is_none().into(), end), "{has_outbox} {working}");
        mq.close().await.unwrap();
    }
}

// promise: RT-14
#[tokio::test(start_paused = true)]
async fn record_that_expires_in_the_outbox_is_dead_lettered_unhandled() {
    for is_consuming in [true, false] {
        let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
        let (mq, outbox) = (connected(&broker).await, MemoryOutboxStore::new());
        let codes = mq.publisher::<u32>("", "codes").expiration(EXPIRATION);
        outbox.add(&codes.record(&1).await.unwrap());
        outbox.add(&codes.record(&2).after(HOUR).await.unwrap());
        sleep(HOUR + WAIT).await;

        let start = mq.consumer("codes").with_state(mailer.clone()).start(Mailer::mail);
        let _consumer = if is_consuming { Some(start.await.unwrap()) } else { None };
        assert_eq!(OutboxRelay::builder(&mq, outbox).build().drain().await.unwrap(), 2);
        sleep(WAIT).await;
        let expected = if is_consuming { (1, 1) } else { (0, 2) };
        assert_eq!((mailer.runs(), dead_letters(&broker)), expected);
        mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn clock_that_is_ahead_expires_no_message_that_has_not_waited() {
    let (broker, mailer) = (MemoryBroker::new(), Mailer::new(0, failure));
    // A paused clock moves only the clocks that exist already.
    let ahead = acemq::connect(broker.url()).await.unwrap();
    sleep(HOUR).await;
    let (mq, outbox) = (acemq::connect(broker.url()).await.unwrap(), MemoryOutboxStore::new());
    let router = Router::with_state(mailer.clone()).on("code", Mailer::mail);
    let subscribe = |mq: &Client, router| mq.subscribe("codes", router).partitions(1);
    // One replica forwards to the partition, and the other handles it.
    let forwarding = subscribe(&mq, router).await.unwrap();
    forwarding.partition(0).unwrap().pause().await.unwrap();
    let router = Router::with_state(mailer.clone()).on("code", Mailer::mail);
    let handling = subscribe(&ahead, router).await.unwrap();

    let codes = mq.publisher::<u32>("", "codes").message_type("code").expiration(EXPIRATION);
    codes.send(&1).await.unwrap();
    outbox.add(&codes.record(&2).await.unwrap());
    let _relay = OutboxRelay::builder(&ahead, outbox).start();
    sleep(WAIT).await;
    assert_eq!((mailer.runs(), handling.counters().acknowledged), (2, 2));
}
