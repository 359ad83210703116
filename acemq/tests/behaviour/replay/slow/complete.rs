//! A pass reads each message exactly once, or fails.

use std::{
    collections::BTreeSet,
    future::pending,
    sync::{Arc, Mutex},
};

use acemq::{
    Client, ErrorKind, HandlerError, Message, Queue, replay::QueuedMessage, topology::Overflow,
};
use futures_util::future::try_join_all;
use tokio::{runtime::Handle, task::block_in_place};

use super::{fill, number, with_dead_letters};
use crate::{consumer::fixture::Fixture, on_every_broker, on_every_rabbitmq, support::Broker};

async fn with_dlq(broker: &Broker, form: impl FnOnce(Queue) -> Queue) -> Fixture {
    let fixture = Fixture { mq: broker.client().await, queue: broker.name("orders") };
    fixture.mq.declare_queue(&form(Queue::new(fixture.dead_letters()))).await.unwrap();
    fixture.mq.declare_queue(&Queue::new(&*fixture.queue).classic().dead_letters()).await.unwrap();
    fixture
}

/// Message `n` has the payload `n` and the priority `priorities[n]`.
async fn fill_with(fixture: &Fixture, priorities: &[Option<u8>]) {
    let publisher = fixture.mq.publisher::<u32>("", fixture.dead_letters());
    let numbers = Vec::from_iter(0..priorities.len() as u32);
    let sends = numbers.iter().zip(priorities).map(|(number, priority)| {
        let send = publisher.send(number);
        priority.iter().fold(send, |send, priority| send.priority(*priority)).into_future()
    });
    try_join_all(sends).await.unwrap();
}

async fn read(mq: &Client, queue: &str) -> acemq::Result<Vec<QueuedMessage>> {
    mq.peek(queue).limit(u64::MAX).messages().await
}

fn sorted(messages: &[QueuedMessage]) -> Vec<u32> {
    let mut numbers = Vec::from_iter(messages.iter().map(|message| number(message.body())));
    numbers.sort_unstable();
    numbers
}

fn fingerprints(messages: &[QueuedMessage]) -> BTreeSet<String> {
    messages.iter().map(QueuedMessage::fingerprint).collect()
}

fn never_finishes(_: Message<u32>) -> impl Future<Output = Result<(), HandlerError>> {
    pending()
}

on_every_rabbitmq! {
    async fn random_passes_see_each_message_once_or_fail(broker: Broker) {
        let forms: [fn(Queue) -> Queue; 3] =
            [Queue::classic, |queue| queue.classic().argument("x-max-priority", 9), |queue| queue];
        let mixes = [&[None][..], &[None, None, Some(5)], &[Some(0), Some(0), None, Some(9)]];
        for seed in 0..9 {
            let mut random = fastrand::Rng::with_seed(seed as u64);
            let (fixture, mix) = (with_dlq(&broker, forms[seed % 3]).await, mixes[seed / 3]);
            let (mq, dlq, count) = (&fixture.mq, fixture.dead_letters(), random.u32(20..400));
            let priorities = Vec::from_iter((0..count).map(|_| mix[random.usize(..mix.len())]));
            fill_with(&fixture, &priorities).await;
            let all = Vec::from_iter(0..count);
            assert_eq!(sorted(&read(mq, &dlq).await.unwrap()), all, "seed {seed}");

            // Two passes at once may fail, but not succeed with the wrong messages.
            let (first, second) = tokio::join!(read(mq, &dlq), read(mq, &dlq));
            for pass in [first, second] {
                match pass {
                    Ok(messages) => assert_eq!(sorted(&messages), all, "seed {seed}"),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Incomplete, "seed {seed}"),
                }
            }
            fixture.eventually_ready(&dlq, count.into()).await;

            let (divisor, seen) = (random.u32(2..6), Arc::new(Mutex::new(Vec::new())));
            let log = Arc::clone(&seen);
            let replay = mq.replay(&*fixture.queue).filter(move |message| {
                log.lock().unwrap().push(message.clone());
                number(message.body()).is_multiple_of(divisor)
            });
            let _ = replay.await.unwrap().into_result().unwrap();
            assert_eq!(sorted(&seen.lock().unwrap()), all, "seed {seed}");
            let (moved, left): (Vec<u32>, _) = all.iter().partition(|it| it.is_multiple_of(divisor));
            assert_eq!(sorted(&read(mq, &fixture.queue).await.unwrap()), moved, "seed {seed}");
            assert_eq!(sorted(&read(mq, &dlq).await.unwrap()), left, "seed {seed}");
            mq.close().await.unwrap();
        }
    }

    async fn quorum_priorities_keep_fingerprints_and_use_up_no_delivery_limit(broker: Broker) {
        let fixture = with_dlq(&broker, |queue| queue.delivery_limit(1)).await;
        fill_with(&fixture, &[None, None, Some(5)].repeat(200)).await;
        let first = read(&fixture.mq, &fixture.dead_letters()).await.unwrap();
        assert_eq!(sorted(&first), Vec::from_iter(0..600));
        for _ in 0..3 {
            let again = read(&fixture.mq, &fixture.dead_letters()).await.unwrap();
            assert!(fingerprints(&again) == fingerprints(&first));
        }
        fixture.mq.close().await.unwrap();
    }

    async fn quorum_priorities_with_delivery_limit_zero_lose_nothing(broker: Broker) {
        let fixture = with_dlq(&broker, |queue| queue.delivery_limit(0)).await;
        fill_with(&fixture, &[None, None, Some(5)].repeat(10)).await;
        match read(&fixture.mq, &fixture.dead_letters()).await {
            Ok(messages) => assert_eq!(sorted(&messages), Vec::from_iter(0..30)),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Incomplete),
        }
        assert_eq!(fixture.mq.replay(&*fixture.queue).await.unwrap().moved, 30);
        fixture.mq.close().await.unwrap();
    }

    async fn arrival_fails_a_pass_only_if_it_can_overtake(broker: Broker) {
        for has_priorities in [false, true] {
            let fixture = with_dlq(&broker, |queue| match has_priorities {
                true => queue.classic().argument("x-max-priority", 9),
                false => queue.classic(),
            })
            .await;
            fill_with(&fixture, &[None, Some(1)].repeat(50)).await;
            let scan = fixture.mq.peek(fixture.dead_letters()).scan(|message| {
                if message.position() == 1 {
                    let send = fixture.mq.send_to_queue(&fixture.dead_letters(), &100).priority(9);
                    block_in_place(|| Handle::current().block_on(send.into_future())).unwrap();
                }
                true
            });
            let failure = scan.await.err().map(|error| error.kind());
            assert_eq!(failure, has_priorities.then_some(ErrorKind::Incomplete));
            fixture.mq.close().await.unwrap();
        }
    }

    async fn full_quorum_queue_that_refuses_copies_is_read(broker: Broker) {
        let fixture =
            with_dlq(&broker, |queue| queue.max_length(100).overflow(Overflow::RejectPublish)).await;
        let dlq = fixture.dead_letters();
        let mut count = 0;
        while fixture.mq.send_to_queue(&dlq, &count).await.is_ok() {
            count += 1;
        }
        for _ in 0..2 {
            assert_eq!(sorted(&read(&fixture.mq, &dlq).await.unwrap()), Vec::from_iter(0..count));
        }
        fixture.mq.close().await.unwrap();
    }
}

on_every_broker! {
    async fn other_consumer_fails_a_pass_before_it_reads(broker: Broker) {
        let fixture = with_dead_letters(&broker, 0).await;
        let (mq, dlq) = (&fixture.mq, fixture.dead_letters());
        mq.publisher::<u32>("", &*dlq).send_all(&[0, 1, 2]).await.unwrap();
        let reader = mq.consumer(&*dlq).declare(false).prefetch(1).start(never_finishes);
        let _reader = reader.await.unwrap();
        fixture.eventually_ready(&dlq, 2).await;
        assert_eq!(mq.peek(&*dlq).find("none").await.unwrap_err().kind(), ErrorKind::Incomplete);
        let replay = || mq.replay(&*fixture.queue);
        for pass in [replay(), replay().dry_run(), replay().discard()] {
            let outcome = pass.await.unwrap();
            assert_eq!((outcome.moved, outcome.error().unwrap().kind()), (0, ErrorKind::Incomplete));
        }
        assert_eq!(fixture.ready(&dlq).await, 2);
    }

    async fn work_queue_with_a_consumer_is_sampled_unless_completeness_is_required(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        fixture.mq.publisher::<u32>("", &*fixture.queue).send_all(&[0, 1, 2]).await.unwrap();
        let reader = fixture.mq.consumer(&*fixture.queue).prefetch(1).start(never_finishes);
        let _reader = reader.await.unwrap();
        fixture.eventually_ready(&fixture.queue, 2).await;
        let peek = || fixture.mq.peek(&*fixture.queue).allow_requeue();
        assert_eq!(sorted(&peek().messages().await.unwrap()), [1, 2]);
        let error = peek().require_complete().messages().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Incomplete);
    }

    async fn purge_during_a_pass_fails_it(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let dlq = fixture.dead_letters();
        fill(&fixture.mq, &dlq, 0..200).await;
        let scan = fixture.mq.peek(&*dlq).scan(|message| {
            if message.position() == 1 {
                block_in_place(|| Handle::current().block_on(fixture.mq.purge_queue(&dlq))).unwrap();
            }
            true
        });
        let error = scan.await.unwrap_err();
        assert!(error.kind() == ErrorKind::Incomplete && error.to_string().contains("of 200"));
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn large_bodies_are_read_in_small_windows() {
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let body = "x".repeat(2 << 20);
    fixture.mq.publisher::<String>("", fixture.dead_letters()).send_all([&body; 24]).await.unwrap();
    let scan = fixture.mq.peek(fixture.dead_letters()).scan(|message| {
        let ready = block_in_place(|| Handle::current().block_on(fixture.ready(message.queue())));
        assert!(ready == 24 || 24 - ready <= message.position() + 8, "{ready} at {message:?}");
        true
    });
    assert_eq!(scan.await.unwrap(), 24);
}
