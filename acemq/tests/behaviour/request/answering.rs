//! Responders and reply delivery.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use acemq::{
    ErrorKind, HandlerError, Message, Queue, RetryPolicy, idempotency::MemoryIdempotencyStore,
};
use testkit::eventually;
use tokio::sync::Semaphore;

use crate::{
    consumer::fixture::{self as consuming, SOON},
    on_every_broker,
    request::fixture::{Fixture, VERY_LONG, gated, shout},
    support::Broker,
};

/// A handler that counts how often it runs.
fn counting(
    runs: &Arc<AtomicU64>,
) -> impl Fn(Message<String>) -> std::future::Ready<Result<String, HandlerError>> + Send + Sync + 'static
{
    let runs = Arc::clone(runs);
    move |message| {
        runs.fetch_add(1, Ordering::SeqCst);
        std::future::ready(Ok(message.payload().to_uppercase()))
    }
}

/// The reason on the one message that is in the dead-letter queue.
async fn reason(fixture: &Fixture) -> String {
    eventually("it is set aside", SOON, async || fixture.ready(&fixture.dead_letters()).await == 1)
        .await;
    let taking = consuming::Fixture { mq: fixture.mq.clone(), queue: fixture.queue.clone() };
    let message = taking.take(&fixture.dead_letters()).await;
    message.envelope().error().unwrap().to_owned()
}

on_every_broker! {
    async fn responder_close_answers_in_flight_requests(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let gate = Arc::new(Semaphore::new(0));
        let other_client = broker.client().await;
        let builder = other_client.consumer::<String>(&*fixture.queue).concurrency(2);
        let responder = builder.respond(gated(&gate)).await.unwrap();
        let requester = fixture.requester().await;
        let requests = fixture.requests(&requester);
        let payloads: Vec<_> = (0..5).map(|number| format!("r-{number}")).collect();
        let mut asking: Vec<_> = payloads.iter().map(|r| requests.request(r).into_future()).collect();
        let closing = async {
            let counters = || responder.consumer().counters();
            eventually("two run", SOON, async || counters().in_flight == 2).await;
            let finish = async {
                eventually("it has the rest", SOON, async || fixture.ready(&fixture.queue).await == 0).await;
                gate.add_permits(2);
            };
            let (closed, ()) = tokio::join!(biased; responder.close(), finish);
            closed.unwrap();
            assert_eq!(responder.counters().answered, 2);
            fixture.shouter().await
        };
        let (replies, _successor) =
            tokio::join!(futures_util::future::try_join_all(asking.drain(..)), closing);
        assert_eq!(replies.unwrap(), ["R-0", "R-1", "R-2", "R-3", "R-4"]);
        other_client.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn request_without_reply_to_is_dead_lettered(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let runs = Arc::default();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let responder = builder.respond(counting(&runs)).await.unwrap();
        fixture.mq.publisher("", &*fixture.queue).send(&"r-1".to_owned()).id("no-address").await.unwrap();
        assert_eq!(
            reason(&fixture).await,
            "request no-address carries neither the acemq-reply-to header nor a reply-to property, \
             so there is nowhere to reply"
        );
        assert_eq!((responder.counters().unanswerable, runs.load(Ordering::SeqCst)), (1, 0));
        assert_eq!(responder.counters().failed, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn unroutable_reply_dead_letters_request_once(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let runs = Arc::default();
        let policy = RetryPolicy::fixed(5, Duration::from_millis(10));
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).retry(policy);
        let responder = builder.respond(counting(&runs)).await.unwrap();
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        publisher.send(&"r-1".to_owned()).reply_to("nobody-waits-here").await.unwrap();
        let reason = reason(&fixture).await;
        assert!(reason.starts_with("its reply reached no queue: "), "{reason}");
        assert!(reason.contains("nobody-waits-here"), "{reason}");
        assert_eq!(runs.load(Ordering::SeqCst), 1);
        let counters = responder.counters();
        assert_eq!((counters.undelivered, counters.answered, counters.failed), (1, 0, 0));
        fixture.mq.close().await.unwrap();
    }

    async fn idempotent_responder_skips_replay_of_unanswered_request(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let runs = Arc::default();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let builder = builder.idempotent(MemoryIdempotencyStore::new());
        let responder = builder.respond(counting(&runs)).await.unwrap();
        let request = fixture.mq.send_to_queue(&fixture.queue, "r-1");
        request.reply_to("nobody-waits-here").await.unwrap();
        let dead_letters = async || fixture.ready(&fixture.dead_letters()).await;
        eventually("it is dead-lettered", SOON, async || dead_letters().await == 1).await;

        assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 1);
        let duplicates = || responder.consumer().counters().duplicates;
        let runs = || runs.load(Ordering::SeqCst);
        eventually("it is received again", SOON, async || duplicates() + runs() == 2).await;
        assert_eq!((runs(), dead_letters().await, responder.counters().failed), (1, 0, 0));
        fixture.mq.close().await.unwrap();
    }

    async fn invalid_reply_to_dead_letters_request(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let responder = fixture.shouter().await;
        let requester = fixture.requester().await;
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        // As a header, since the property would not hold it.
        let payload = "r-1".to_owned();
        let request = publisher.send(&payload).header("acemq-reply-to", "q".repeat(300));
        request.await.unwrap();
        let reason = reason(&fixture).await;
        assert!(reason.starts_with("its reply could not be sent: "), "{reason}");
        assert_eq!(responder.counters().answered, 0);
        assert_eq!(fixture.requests(&requester).request(&"r-2".to_owned()).await.unwrap(), "R-2");
        fixture.mq.close().await.unwrap();
    }

    async fn handler_timeout_and_oversized_reply_reach_caller(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let mq = acemq::connect(&*broker.url).largest_body(1_000).await.unwrap();
        let handler = |message: Message<String>| async move {
            if message.payload() == "slow" {
                tokio::time::sleep(VERY_LONG).await;
            }
            Ok("a".repeat(2_000))
        };
        let builder = mq.consumer::<String>(&*fixture.queue);
        let builder = builder.handler_timeout(Duration::from_millis(50));
        let responder = builder.respond(handler).await.unwrap();
        let requester = fixture.requester().await;
        let requests = fixture.requests(&requester);
        let error = requests.request(&"slow".to_owned()).await.unwrap_err();
        assert!(error.to_string().contains("the handler ran longer than 50ms"), "{error}");
        let error = requests.request(&"large".to_owned()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Responder);
        assert!(error.to_string().contains("its reply could not be sent"), "{error}");
        assert_eq!((responder.counters().failed, responder.counters().answered), (2, 0));
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn idempotent_responder_answers_once(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let runs = Arc::default();
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let builder = builder.idempotent(MemoryIdempotencyStore::new());
        let responder = builder.respond(counting(&runs)).await.unwrap();
        let replies = broker.name("replies");
        fixture.mq.declare_queue(&Queue::new(&*replies)).await.unwrap();
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        for _ in 0..2 {
            publisher.send(&"r-1".to_owned()).id("once").reply_to(&*replies).await.unwrap();
        }
        let consumer = responder.consumer();
        consuming::settled(consumer, 2).await;
        assert_eq!((consumer.counters().duplicates, responder.counters().answered), (1, 1));
        assert_eq!((fixture.ready(&replies).await, runs.load(Ordering::SeqCst)), (1, 1));
        fixture.mq.close().await.unwrap();
    }

    async fn responder_error_is_cut_to_1000_characters(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let handler =
            |_: Message<String>| async { Err::<(), _>(HandlerError::from(acemq::fatal("é".repeat(200_000)))) };
        let _responder = fixture.mq.consumer::<String>(&*fixture.queue).respond(handler).await.unwrap();
        let requester = fixture.requester().await;
        let error = fixture.requests(&requester).request(&"r-1".to_owned()).await.unwrap_err();
        let source = error.get_ref().unwrap().to_string();
        assert_eq!(source, "é".repeat(1_000));
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn outage_holds_reply_without_rerunning_handler() {
    let broker = Broker::memory();
    let memory = broker.memory.clone().unwrap();
    let mq = acemq::connect(&*broker.url)
        .blocked_timeout(Duration::from_millis(10))
        .confirm_timeout(Duration::from_millis(10))
        .await
        .unwrap();
    let fixture = Fixture { queue: Fixture::new(&broker).await.queue, mq };
    let (runs, gate) = (Arc::new(AtomicU64::new(0)), Arc::new(Semaphore::new(0)));
    let handler = {
        let (runs, gate) = (Arc::clone(&runs), Arc::clone(&gate));
        move |message: Message<String>| {
            runs.fetch_add(1, Ordering::SeqCst);
            let gate = Arc::clone(&gate);
            async move {
                gate.acquire().await?.forget();
                shout(message).await
            }
        }
    };
    let responder = fixture.mq.consumer::<String>(&*fixture.queue).respond(handler).await.unwrap();
    let requester = fixture.requester().await;
    let requests = fixture.requests(&requester);
    let outage = async {
        eventually("it runs", SOON, async || runs.load(Ordering::SeqCst) == 1).await;
        memory.block("low on memory");
        gate.add_permits(1);
        // Many attempts at sending the reply.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!((runs.load(Ordering::SeqCst), responder.counters().undelivered), (1, 0));
        memory.unblock();
    };
    let request = "r-1".to_owned();
    let (reply, ()) = tokio::join!(requests.request(&request).into_future(), outage);
    assert_eq!(reply.unwrap(), "R-1");
    assert_eq!(runs.load(Ordering::SeqCst), 1);
    consuming::settled(responder.consumer(), 1).await;
    assert_eq!(responder.counters().answered, 1);
    fixture.mq.close().await.unwrap();
}
