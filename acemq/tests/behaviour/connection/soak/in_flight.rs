//! A thousand publishes in flight when their broker is killed.

use std::{
    assert_matches,
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use acemq::{ErrorKind, HandlerError, Message, Queue};
use bytes::Bytes;
use futures_util::future::join_all;
use testkit::{BrokerOptions, BrokerVersion, OwnBroker, Proxy, eventually};
use tokio::sync::{Notify, mpsc::unbounded_channel};

use crate::consumer::fixture::AnyBytes;

const SOON: Duration = Duration::from_secs(60);
const PUBLISHES: usize = 1_000;
/// The broker is killed after this many confirms.
const CONFIRMED: usize = 50;
const BODY: usize = 32 * 1024;
/// The bandwidth in bytes per second. It usually keeps most messages in flight at the kill.
const LINE: usize = 4 * 1024 * 1024;

async fn assert_in_flight_publishes_accounted(version: BrokerVersion) {
    let options = BrokerOptions { version, ..BrokerOptions::default() };
    let mut broker = OwnBroker::start_with(options).await;
    let mut proxy = Proxy::in_front_of(&broker.url()).await;
    proxy.slow(LINE);
    let mq = acemq::connect(proxy.url_for(&broker.url())).await.unwrap();
    mq.declare_queue(&Queue::new("orders")).await.unwrap();
    broker.sync_declarations().await;
    let body = "o".repeat(BODY);
    let confirmed = Arc::new(AtomicUsize::new(0));
    let stalled = &Notify::new();
    let sends = (0..PUBLISHES).map(|number| {
        let send = mq.send_to_queue("orders", &body).id(format!("m-{number}"));
        let confirmed = Arc::clone(&confirmed);
        async move {
            // A busy broker may confirm all the others at once.
            if number == PUBLISHES - 1 {
                stalled.notified().await;
            }
            let sent = send.await;
            if sent.is_ok() {
                confirmed.fetch_add(1, Ordering::SeqCst);
            }
            sent
        }
    });
    let restart = async {
        eventually("some are confirmed", SOON, async || {
            confirmed.load(Ordering::SeqCst) >= CONFIRMED
        })
        .await;
        proxy.stall();
        stalled.notify_one();
        eventually("a publish is in the network", SOON, async || proxy.under_way() > BODY).await;
        broker.kill();
        proxy.slow(0);
        proxy.restore().await;
        broker.restart().await;
    };
    let (results, ()) = tokio::join!(join_all(sends), restart);

    let (mut confirmed, mut unpublished, mut uncertain) = (Vec::new(), Vec::new(), 0);
    for (number, result) in results.into_iter().enumerate() {
        let id = format!("m-{number}");
        match result {
            Ok(receipt) => {
                assert!(receipt.confirmed());
                confirmed.push(id);
            }
            Err(error) => {
                assert_eq!(error.message_id(), Some(&*id));
                assert!(error.is_transient(), "{error}");
                assert_matches!(error.kind(), ErrorKind::Connect | ErrorKind::Lost, "{error}");
                match error.may_have_been_published() {
                    true => uncertain += 1,
                    false => unpublished.push(id),
                }
            }
        }
    }
    assert!(confirmed.len() >= CONFIRMED && uncertain > 0, "{} and {uncertain}", confirmed.len());
    assert_eq!(confirmed.len() + unpublished.len() + uncertain, PUBLISHES);

    // The queue has every confirmed message, and none that was reported as not published.
    let (record, mut seen) = unbounded_channel();
    let handler = move |message: Message<Bytes>| {
        let recorded = record.send(message.id().to_owned());
        async move { recorded.map_err(|error| HandlerError::from(acemq::fatal(error))) }
    };
    let mut consumer = None;
    eventually("the queue is there again", SOON, async || {
        let builder = mq.consumer::<Bytes>("orders").codec(AnyBytes).declare(false);
        consumer = builder.start(handler.clone()).await.ok();
        consumer.is_some()
    })
    .await;
    let mut held = HashSet::new();
    eventually("all that was confirmed has come", SOON, async || {
        while let Ok(id) = seen.try_recv() {
            held.insert(id);
        }
        confirmed.iter().all(|id| held.contains(id))
    })
    .await;
    eventually(
        "the queue is empty",
        SOON,
        async || matches!(mq.inspect_queue("orders").await, Ok(Some(queue)) if queue.messages == 0),
    )
    .await;
    while let Ok(id) = seen.try_recv() {
        held.insert(id);
    }
    let wrong: Vec<_> = unpublished.iter().filter(|id| held.contains(*id)).collect();
    assert!(wrong.is_empty(), "published all the same: {wrong:?}");
    mq.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn killed_rabbitmq_3_resolves_all_in_flight_sends() {
    assert_in_flight_publishes_accounted(BrokerVersion::V3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn killed_rabbitmq_4_resolves_all_in_flight_sends() {
    assert_in_flight_publishes_accounted(BrokerVersion::V4).await;
}
