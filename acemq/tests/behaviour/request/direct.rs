//! Direct reply-to.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use acemq::{ErrorKind, HandlerError, Message, RetryPolicy};
use futures_util::future::{join_all, try_join_all};
use testkit::{Proxy, eventually};
use tokio::sync::Semaphore;

use crate::{
    consumer::fixture::{self as consuming, SOON},
    request::fixture::{Fixture, VERY_LONG, gated, shout},
    support::Broker,
};

/// Runs a test body on every available RabbitMQ.
async fn on_rabbitmq<F: Future<Output = ()>>(body: impl Fn(Broker) -> F) {
    for (_, url) in testkit::brokers() {
        let broker = Broker::rabbitmq(url);
        broker.run(&body).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn direct_reply_to_uses_no_queue_or_header() {
    on_rabbitmq(async |broker| {
        let fixture = Fixture::new(&broker).await;
        let seen = Arc::new(Mutex::new(Vec::new()));
        let handler = {
            let seen = Arc::clone(&seen);
            move |message: Message<String>| {
                let address = message.envelope().reply_to().unwrap().to_owned();
                let header = message.header("acemq-reply-to").is_some();
                seen.lock().unwrap().push((address, header));
                async move {
                    match (&**message.payload(), message.attempt()) {
                        ("again", 1) => Err(HandlerError::from("not yet")),
                        ("fails", _) => Err(HandlerError::from(acemq::fatal("no such article"))),
                        ("large", _) => Ok("a".repeat(300_000)),
                        _ => shout(message).await,
                    }
                }
            }
        };
        let policy = RetryPolicy::fixed(2, Duration::from_millis(10));
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).retry(policy).concurrency(8);
        let responder = builder.respond(handler).await.unwrap();
        let starting = fixture.mq.requester().timeout(VERY_LONG).direct_reply_to();
        let requester = starting.await.unwrap();
        let requests = fixture.requests(&requester);

        // Interleaved with returned messages on the same channel.
        let asking = try_join_all((0..200).map(async |number| {
            let unroutable = fixture.mq.send_to_queue("nobody-is-here", "m").await.unwrap_err();
            assert_eq!(unroutable.kind(), ErrorKind::Unroutable);
            let reply = requests.request(&format!("r-{number}")).await?;
            assert_eq!(reply, format!("R-{number}"));
            Ok::<_, acemq::Error>(())
        }));
        asking.await.unwrap();
        assert_eq!(requests.request(&"large".to_owned()).await.unwrap().len(), 300_000);
        // A retry keeps the reply address.
        assert_eq!(requests.request(&"again".to_owned()).await.unwrap(), "AGAIN");
        let error = requests.request(&"fails".to_owned()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Responder);

        for (address, header) in &*seen.lock().unwrap() {
            assert!(address.starts_with("amq.rabbitmq.reply-to."), "{address}");
            assert!(!header);
        }
        let counters = requester.counters();
        assert_eq!((counters.answered, counters.unmatched, counters.in_flight), (202, 0, 0));
        assert_eq!((responder.counters().answered, responder.counters().undelivered), (202, 0));
        fixture.mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn one_direct_reply_to_requester_per_client() {
    on_rabbitmq(async |broker| {
        let fixture = Fixture::new(&broker).await;
        let _responder = fixture.shouter().await;
        let first = fixture.mq.requester().direct_reply_to().await.unwrap();
        let error = fixture.mq.requester().direct_reply_to().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        first.close().await.unwrap();
        let second = fixture.mq.requester().direct_reply_to().await.unwrap();
        // A second requester, with a reply queue.
        let other = fixture.requester().await;
        for requester in [&second, &other] {
            let requests = fixture.requests(requester);
            assert_eq!(requests.request(&"r-1".to_owned()).await.unwrap(), "R-1");
        }
        fixture.mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn connection_loss_fails_direct_requests_and_recovers() {
    on_rabbitmq(async |broker| {
        let fixture = Fixture::new(&broker).await;
        let gate = Arc::new(Semaphore::new(0));
        let builder = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let responder = builder.respond(gated(&gate)).await.unwrap();
        let mut proxy = Proxy::in_front_of(&broker.url).await;
        let mq = acemq::connect(proxy.url_for(&broker.url)).await.unwrap();
        let requester = mq.requester().timeout(VERY_LONG).direct_reply_to().await.unwrap();
        let requests = fixture.requests(&requester);
        let asking = join_all((0..4).map(|number| {
            let requests = requests.clone();
            async move { requests.request(&format!("r-{number}")).await }
        }));
        let cutting = async {
            eventually("all wait", SOON, async || requester.counters().in_flight == 4).await;
            eventually("all run", SOON, async || responder.consumer().counters().in_flight == 4)
                .await;
            proxy.cut().await;
        };
        let (asked, ()) = tokio::join!(asking, cutting);
        for error in asked {
            let error = error.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
            assert!(error.may_have_been_published(), "{error}");
        }
        proxy.restore().await;
        gate.add_permits(100);
        let after = requests.request(&"after".to_owned()).timeout(SOON).await;
        assert_eq!(after.unwrap(), "AFTER");
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn direct_request_waits_for_channel_after_unseen_loss() {
    on_rabbitmq(async |broker| {
        let fixture = Fixture::new(&broker).await;
        let _responder = fixture.shouter().await;
        let mut proxy = Proxy::in_front_of(&broker.url).await;
        let mq = acemq::connect(proxy.url_for(&broker.url)).await.unwrap();
        // The requester's task gets a runtime that stalls until `resume` is dropped.
        let (resume, stalled) = std::sync::mpsc::channel::<()>();
        let (started, requester) = tokio::sync::oneshot::channel();
        let (_finish, finished) = tokio::sync::oneshot::channel::<()>();
        let client = mq.clone();
        tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(async {
                let requester = client.requester().direct_reply_to().await.unwrap();
                started.send(requester).unwrap();
                stalled.recv().unwrap_err();
                finished.await.unwrap_err();
            });
        });
        let requester = requester.await.unwrap();
        let requests = fixture.requests(&requester);

        proxy.cut().await;
        proxy.restore().await;
        let probes = format!("{}.dlq", fixture.queue);
        let is_connected = async || mq.send_to_queue(&probes, "probe").await.is_ok();
        eventually("the client reconnects", SOON, is_connected).await;
        let request = "after".to_owned();
        let request = requests.request(&request).timeout(SOON).into_future();
        let (reply, ()) = tokio::join!(biased; request, async { drop(resume) });
        assert_eq!(reply.unwrap(), "AFTER");
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn direct_reply_to_closed_requester_is_dropped() {
    on_rabbitmq(async |broker| {
        let fixture = Fixture::new(&broker).await;
        let (gate, runs) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicU64::new(0)));
        let handler = {
            let (gate, runs) = (Arc::clone(&gate), Arc::clone(&runs));
            move |message: Message<String>| {
                runs.fetch_add(1, Ordering::SeqCst);
                let gate = Arc::clone(&gate);
                async move {
                    gate.acquire().await?.forget();
                    shout(message).await
                }
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let responder = builder.respond(handler).await.unwrap();
        let other_client = broker.client().await;
        let requester = other_client.requester().direct_reply_to().await.unwrap();
        let requests = fixture.requests(&requester);
        let request = "r-1".to_owned();
        let closing = async {
            eventually("it runs", SOON, async || runs.load(Ordering::SeqCst) == 1).await;
            requester.close().await.unwrap();
            other_client.close().await.unwrap();
            gate.add_permits(1);
        };
        let (asked, ()) = tokio::join!(requests.request(&request).into_future(), closing);
        assert_eq!(asked.unwrap_err().kind(), ErrorKind::Closed);
        consuming::settled(responder.consumer(), 1).await;
        assert_eq!(fixture.ready(&fixture.dead_letters()).await, 0);
        fixture.mq.close().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn direct_reply_to_is_unsupported_in_memory() {
    let fixture = Fixture::new(&Broker::memory()).await;
    let error = fixture.mq.requester().direct_reply_to().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    fixture.mq.close().await.unwrap();
}
