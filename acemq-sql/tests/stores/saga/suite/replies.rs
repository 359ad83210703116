//! Message steps, and `route_reply`.

use acemq::{
    Envelope, ErrorKind, Message, OutboxRecord, OutboxRelay, Queue,
    consume::Router,
    saga::{CancelOutcome, FailureCause, SagaResolution},
};
use testkit::{logs, unique};

use super::{database, hotel::Tx, *};

const REPLY_TIMEOUT: Duration = Duration::from_mins(30);

fn command(action: &str, parcel: u32) -> anyhow::Result<[OutboxRecord; 1]> {
    let body = parcel.to_string();
    Ok([OutboxRecord::new("", "courier", "application/json", body, &Envelope::new(action))?])
}

async fn book(parcel: u32, _: StepContext) -> anyhow::Result<[OutboxRecord; 1]> {
    command("book", parcel)
}

async fn book_at_second_attempt(
    parcel: u32,
    step: StepContext,
) -> anyhow::Result<[OutboxRecord; 1]> {
    anyhow::ensure!(step.attempt() > 1, "cannot read the address");
    command("book", parcel)
}

fn delivery(name: &str, store: &Sagas) -> Numbers {
    Saga::durable(name, store.clone())
        .message_step("book", book, async |parcel, _| command("unbook", parcel))
        .build()
        .unwrap()
}

struct Shop {
    database: Database,
    outbox: Outbox,
    store: Sagas,
    saga: Numbers,
}

impl Shop {
    async fn open() -> Self {
        let database = Database::create().await;
        let outbox = database.outbox().await;
        let store = database.sagas().await.outbox(outbox.clone());
        let saga = delivery("order", &store);
        Self { database, outbox, store, saga }
    }

    /// Starts an instance, and returns the envelope of a reply once it waits for one.
    async fn ask(&self, id: &str) -> Envelope {
        let _ = self.saga.start(id, &7).await.unwrap();
        until(&self.store, id, SagaStatus::Waiting).await;
        let key = format!("order/{id}");
        let mut envelopes = self.sent().await.into_iter();
        envelopes.find(|sent| sent.correlation_id() == key).unwrap().causing("booked")
    }

    async fn sent(&self) -> Vec<Envelope> {
        let mut tx = self.database.pool.begin().await.unwrap();
        let mut envelopes = Vec::new();
        for record in self.outbox.records(&mut tx).await.unwrap() {
            envelopes.push(record.to_message::<u32>().await.unwrap().envelope().clone());
        }
        envelopes
    }

    async fn sent_types(&self) -> String {
        let sent = self.sent().await;
        let mut types = Vec::from_iter(sent.iter().map(Envelope::message_type));
        types.sort_unstable();
        types.join(" ")
    }

    async fn route(&self, envelope: &Envelope, reply: Result<u32, &str>) -> acemq::Result<()> {
        let mut tx = self.database.pool.begin().await.unwrap();
        let routed = self.saga.route_reply(&mut tx, envelope, "book", reply).await;
        tx.commit().await.unwrap();
        routed
    }
}

// promise: SG-20
#[database::test]
async fn one_handler_routes_replies_of_renamed_saga() {
    async fn answered(
        saga: Numbers,
        reply: Message<Option<u32>>,
        tx: &mut Tx,
    ) -> acemq::Result<()> {
        let number = reply.payload().ok_or("the courier refused");
        saga.route_reply(tx, reply.envelope(), "book", number).await
    }
    async fn courier(mq: acemq::Client, parcel: Message<u32>) -> acemq::Result<()> {
        let number = parcel.payload().is_multiple_of(2).then_some(parcel.payload() + 100);
        for _duplicate in 0..2 {
            mq.send_to_queue("replies", &number).caused_by(parcel.envelope()).await?;
        }
        Ok(())
    }
    let shop = Shop::open().await;
    let mq = acemq::connect(format!("memory://{}", unique("shop"))).await.unwrap();
    // The consumer knows only the older saga, as in a replica that awaits its deploy.
    let router = Router::with_state(shop.saga.clone()).on("replies", answered);
    let inbox = shop.database.idempotency().await;
    let replies = mq.subscribe("replies", router).in_transaction(inbox).await.unwrap();
    mq.declare_queue(&Queue::new("courier").dead_letters()).await.unwrap();
    let _courier = mq.consumer("courier").with_state(mq.clone()).start(courier).await.unwrap();
    let _relay = OutboxRelay::builder(&mq, shop.outbox.clone()).start();
    let renamed: Numbers = Saga::durable("order-2", shop.store.clone())
        .message_step::<u32>("book", book, book)
        .transactional_step("print", async |number: u32, _: StepContext, _: &mut Tx| {
            anyhow::Ok(number)
        })
        .build()
        .unwrap();
    for saga in [&shop.saga, &renamed] {
        assert_eq!(saga.run("even", &2).await.unwrap().output(), Some(&102));
        let refused = saga.run("odd", &3).await.unwrap();
        assert_eq!(refused.failure().unwrap().reason(), "the courier refused");
        assert!(!refused.needs_attention());
    }
    eventually("all are acknowledged", SOON, async || replies.counters().acknowledged == 8).await;
    assert_eq!(shop.sent_types().await, "book book book book");
    mq.close().await.unwrap();
}

// promises: SG-19, SG-20
#[database::test]
async fn cancel_or_timeout_sends_undo_and_late_reply_is_ignored() {
    let shop = Shop::open().await;
    let _worker = shop.saga.worker().start();
    let replies = [("o-1", shop.ask("o-1").await), ("o-2", shop.ask("o-2").await)];
    let mut tx = shop.database.pool.begin().await.unwrap();
    assert_eq!(shop.saga.cancel(&mut tx, "o-1", "").await.unwrap(), CancelOutcome::Accepted);
    tx.commit().await.unwrap();
    shop.saga.pass_time(REPLY_TIMEOUT).await.unwrap();
    for (id, reply) in replies {
        let before = until(&shop.store, id, SagaStatus::Compensated).await;
        shop.route(&reply, Ok(1)).await.unwrap();
        assert_eq!(until(&shop.store, id, SagaStatus::Compensated).await, before);
    }
    assert_eq!(shop.sent_types().await, "book book unbook unbook");
}

#[database::test]
async fn message_compensation_receives_reply() {
    let mut shop = Shop::open().await;
    let refuse = async |_: u32, _: StepContext| Err::<u32, _>(acemq::fatal("no"));
    shop.saga = Saga::durable("order", shop.store.clone())
        .message_step("book", book, book)
        .message_compensation(async |number: u32, _| command(&format!("return-{number}"), 0))
        .external_step("pay", refuse, nothing)
        .build()
        .unwrap();
    let _worker = shop.saga.worker().start();
    shop.route(&shop.ask("o-1").await, Ok(55)).await.unwrap();
    until(&shop.store, "o-1", SagaStatus::Compensated).await;
    assert_eq!(shop.sent_types().await, "book return-55");
}

// promise: SG-20
#[database::test]
async fn reply_that_nothing_would_act_on_is_an_error() {
    let shop = Shop::open().await;
    let _worker = shop.saga.worker().start();
    let reply = shop.ask("o-1").await;
    let mut tx = shop.database.pool.begin().await.unwrap();
    let wrong_type = shop.saga.route_reply(&mut tx, &reply, "book", Ok("text")).await;
    assert_eq!(wrong_type.unwrap_err().kind(), ErrorKind::Decode);
    let other = delivery("other", &shop.store);
    let wrong_step = other.route_reply(&mut tx, &reply, "pay", Ok(1)).await.unwrap_err();
    tx.rollback().await.unwrap();
    shop.route(&reply, Err("no van")).await.unwrap();
    let after_refusal = shop.route(&reply, Ok(1)).await.unwrap_err();
    let unknown = shop.route(&Envelope::new("booked"), Ok(1)).await.unwrap_err();
    for (error, kind) in [
        (wrong_step, ErrorKind::Conflict),
        (after_refusal, ErrorKind::Conflict),
        (unknown, ErrorKind::NotFound),
    ] {
        assert_eq!(error.kind(), kind, "{error}");
        assert!(HandlerError::from(anyhow::Error::from(error)).is_fatal());
    }
}

// promise: SG-20
#[database::test]
async fn refusal_after_recorded_success_is_dead_lettered() {
    let shop = Shop::open().await;
    let _worker = shop.saga.worker().start();
    let reply = shop.ask("o-1").await;
    let waiting = until(&shop.store, "o-1", SagaStatus::Waiting).await;
    assert!(waiting.waits_until.unwrap() >= waiting.created_at + REPLY_TIMEOUT);
    for _duplicate in 0..2 {
        shop.route(&reply, Ok(1)).await.unwrap();
    }
    let error = shop.route(&reply, Err("out of stock")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Conflict);
    let error = HandlerError::from(anyhow::Error::from(error));
    assert!(error.is_fatal() && error.to_string().contains("cancel the instance"), "{error}");
}

// promises: SG-22, SG-23
#[database::test]
async fn message_pivot_halts_without_resend_and_takes_late_reply() {
    let mut shop = Shop::open().await;
    let saga = Saga::durable("order", shop.store.clone()).deadline(LEASE);
    shop.saga = saga.message_action("book", book).pivot().build().unwrap();
    let _worker = shop.saga.worker().start();
    let late = shop.ask("o-1").await;
    shop.route(&shop.ask("o-2").await, Err("no van")).await.unwrap();
    until(&shop.store, "o-2", SagaStatus::Compensated).await;
    let ruled_out = shop.ask("o-3").await;
    let mut tx = shop.database.pool.begin().await.unwrap();
    assert_eq!(shop.saga.cancel(&mut tx, "o-1", "").await.unwrap_err().kind(), ErrorKind::InDoubt);
    tx.rollback().await.unwrap();
    let waiting = until(&shop.store, "o-1", SagaStatus::Waiting).await;
    assert!(waiting.waits_until.unwrap() >= waiting.created_at + REPLY_TIMEOUT);

    shop.saga.pass_time(REPLY_TIMEOUT).await.unwrap();
    assert_eq!(until_halted(&shop.store, "o-1").await.cause, Some(FailureCause::TimedOut));
    shop.route(&late, Ok(1)).await.unwrap();
    assert_eq!(until(&shop.store, "o-1", SagaStatus::Completed).await.cause, None);
    until_halted(&shop.store, "o-3").await;
    let resolution = shop.saga.instances().rule_out_pivot("o-3", "").await.unwrap();
    assert_eq!(resolution, SagaResolution::Done);
    assert_eq!(shop.route(&ruled_out, Ok(1)).await.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(shop.sent_types().await, "book book book");
}

// promise: SG-23
#[database::test]
async fn refusal_by_reply_past_pivot_halts_and_resume_resends() {
    let mut shop = Shop::open().await;
    let (log, _guard) = logs::of_this_thread();
    let shipped = Saga::durable("order", shop.store.clone()).external_action("ship", add).pivot();
    shop.saga = shipped.message_action("book", book).build().unwrap();
    let _worker = shop.saga.worker().start();
    let reply = shop.ask("o-1").await;
    for _duplicate in 0..2 {
        shop.route(&reply, Err("no van")).await.unwrap();
    }
    assert_eq!(until_halted(&shop.store, "o-1").await.cause, Some(FailureCause::Refused));
    assert_eq!(log.lines_with(&["ERROR", "saga halted", "no van"]).len(), 1);
    assert_eq!(shop.saga.instances().resume("o-1").await.unwrap(), SagaResolution::Done);
    until(&shop.store, "o-1", SagaStatus::Waiting).await;
    assert_eq!(shop.sent_types().await, "book book");
    shop.route(&reply, Ok(1)).await.unwrap();
    until(&shop.store, "o-1", SagaStatus::Completed).await;
}

#[database::test]
async fn message_step_warns_once_about_retry_and_missing_record() {
    let shop = Shop::open().await;
    let (log, _guard) = logs::of_this_thread();
    let silent = async |_: u32, _: StepContext| anyhow::Ok([]);
    let step = Saga::durable("order", shop.store.clone()).message_step("book", silent, book);
    let saga: Numbers = step.retry(acemq::RetryPolicy::fixed(2, LEASE)).build().unwrap();
    let _worker = saga.worker().start();
    for id in ["o-1", "o-2"] {
        let _ = saga.start(id, &7).await.unwrap();
        until(&shop.store, id, SagaStatus::Waiting).await;
    }
    assert_eq!(log.lines_with(&["WARN", "under a new id"]).len(), 1);
    assert_eq!(log.lines_with(&["WARN", "returned no record", "wait_until"]).len(), 1);
}

// promise: SG-12
#[database::test]
async fn message_function_is_retried_and_command_is_sent_once() {
    let mut shop = Shop::open().await;
    shop.saga = Saga::durable("order", shop.store.clone())
        .message_step("book", book_at_second_attempt, async |parcel, _| command("unbook", parcel))
        .build()
        .unwrap();
    let _worker = shop.saga.worker().start();
    let _ = shop.saga.start("o-1", &7).await.unwrap();
    shop.saga.pass_time(4 * REPLY_TIMEOUT).await.unwrap();
    assert_eq!(shop.sent_types().await, "book unbook");
}

// promise: SG-22
#[database::test]
async fn late_refusal_at_pivot_compensates_unless_command_was_resent() {
    let mut shop = Shop::open().await;
    let charged = Saga::durable("order", shop.store.clone()).external_step("charge", add, nothing);
    shop.saga = charged.message_action("book", book_at_second_attempt).pivot().build().unwrap();
    let _worker = shop.saga.worker().start();
    let (only, resent) = tokio::join!(shop.ask("only"), shop.ask("resent"));
    shop.saga.pass_time(2 * REPLY_TIMEOUT).await.unwrap();
    assert_eq!(shop.saga.instances().resume("resent").await.unwrap(), SagaResolution::Done);
    shop.saga.pass_time(2 * REPLY_TIMEOUT).await.unwrap();
    for reply in [&only, &only, &resent, &resent] {
        shop.route(reply, Err("no van")).await.unwrap();
    }
    let refused = until(&shop.store, "only", SagaStatus::Compensated).await;
    assert_eq!(refused.cause, Some(FailureCause::Refused));
    assert_eq!(until_halted(&shop.store, "resent").await.cause, Some(FailureCause::Refused));
    shop.route(&resent, Ok(1)).await.unwrap();
    until(&shop.store, "resent", SagaStatus::Completed).await;
    assert_eq!(shop.sent_types().await, "book book book");
}

#[database::test]
async fn pass_time_waits_for_reply_on_its_way() {
    async fn courier(saga: Numbers, parcel: Message<u32>, tx: &mut Tx) -> acemq::Result<()> {
        saga.route_reply(tx, parcel.envelope(), "book", Ok(1)).await
    }
    let shop = Shop::open().await;
    let broker = acemq::testing::MemoryBroker::new();
    broker.watch_saga(&shop.saga);
    broker.watch_outbox(shop.outbox.clone());
    let mq = acemq::connect(broker.url()).await.unwrap();
    let router = Router::with_state(shop.saga.clone()).on("book", courier);
    let inbox = shop.database.idempotency().await;
    let _courier = mq.subscribe("courier", router).in_transaction(inbox).await.unwrap();
    let _relay = OutboxRelay::builder(&mq, shop.outbox.clone()).start();
    let _worker = shop.saga.worker().owned_by(&mq).start();
    broker.block("low on memory");
    let _ = shop.saga.start("o-1", &7).await.unwrap();
    let mut passing = std::pin::pin!(shop.saga.pass_time(2 * REPLY_TIMEOUT));
    tokio::time::timeout(Duration::from_millis(500), &mut passing).await.unwrap_err();
    broker.unblock();
    passing.await.unwrap();
    let instance = shop.saga.instances().find("o-1").await.unwrap().unwrap();
    assert_eq!(instance.status, SagaStatus::Completed);
    mq.close().await.unwrap();
}
