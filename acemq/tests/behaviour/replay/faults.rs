//! A failed or cancelled replay loses no message.

use std::{assert_matches, collections::BTreeSet, time::Duration};

use acemq::{ErrorKind, replay::ReplayReason};
use futures_util::FutureExt as _;
use testkit::eventually;
use tokio::sync::mpsc::unbounded_channel;

use super::{number, numbers, with_dead_letters};
use crate::{
    consumer::fixture::{Fixture, SOON, next},
    on_every_broker,
    support::Broker,
};

/// Asserts that every number is in one of the two queues, and returns how many are in both.
async fn assert_nothing_lost(broker: &Broker, fixture: &Fixture, count: u32) -> usize {
    let (moved, stayed) = async {
        eventually("everything is back or there", SOON, async || {
            let moved = fixture.ready(&fixture.queue).await;
            moved + fixture.ready(&fixture.dead_letters()).await >= count.into()
        })
        .await;
        let moved: BTreeSet<u32> = numbers(broker, &fixture.queue).await.into_iter().collect();
        let stayed: BTreeSet<u32> =
            numbers(broker, &fixture.dead_letters()).await.into_iter().collect();
        (moved, stayed)
    }
    .await;
    let all: BTreeSet<u32> = &moved | &stayed;
    assert_eq!(all.len(), count as usize);
    moved.intersection(&stayed).count()
}

on_every_broker! {
    // promise: RT-4
    async fn missing_target_or_source_fails_replay(broker: Broker) {
        let fixture = with_dead_letters(&broker, 3).await;
        let missing = broker.name("missing");
        let outcome = fixture.mq.replay(&*fixture.queue).into_queue(&*missing).await.unwrap();
        assert_eq!(outcome.to_string(), "moved 0, skipped 0 (failed)");
        let error = outcome.error().unwrap();
        assert_eq!((error.kind(), error.queue()), (ErrorKind::NotFound, Some(&*missing)));
        assert!(outcome.into_result().is_err());
        let there = fixture.mq.peek(fixture.dead_letters()).messages().await.unwrap();
        assert!(there.len() == 3 && !there[0].redelivered());

        let nowhere = fixture.mq.replay(&*fixture.queue).out_of(&*missing).await.unwrap();
        assert_eq!(nowhere.reason, ReplayReason::Failed);
        assert_eq!(nowhere.error().unwrap().queue(), Some(&*missing));
        fixture.mq.close().await.unwrap();
    }

    // promise: RT-4
    async fn target_deleted_mid_replay_loses_nothing(broker: Broker) {
        let fixture = with_dead_letters(&broker, 30).await;
        let target = broker.name("target");
        fixture.mq.declare_queue(&acemq::Queue::new(&*target)).await.unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let receiver = std::sync::Mutex::new(receiver);
        let (begun, mut looking) = unbounded_channel();
        let replay = fixture
            .mq
            .replay(&*fixture.queue)
            .into_queue(&*target)
            .filter(move |_| {
                let lock = receiver.lock().unwrap();
                begun.send(()).unwrap();
                tokio::task::block_in_place(|| lock.recv_timeout(SOON)).is_ok()
            })
            .start()
            .unwrap();
        // The replay has checked that the queue exists.
        next(&mut looking).await;
        fixture.mq.delete_queue(&target).await.unwrap();
        for _ in 0..30 {
            // It may have stopped already.
            let _ = sender.send(());
        }
        let outcome = replay.outcome().await;
        assert_eq!((outcome.reason, outcome.moved), (ReplayReason::Failed, 0));
        assert_eq!(outcome.error().unwrap().kind(), ErrorKind::Unroutable);
        fixture.eventually_ready(&fixture.dead_letters(), 30).await;
        assert_eq!(numbers(&broker, &fixture.dead_letters()).await, Vec::from_iter(0..30));
        fixture.mq.close().await.unwrap();
    }

    async fn invalid_replay_settings_are_rejected(broker: Broker) {
        let fixture = with_dead_letters(&broker, 1).await;
        let replay = || fixture.mq.replay(&*fixture.queue);
        for (refused, said) in [
            (replay().into_queue(fixture.dead_letters()), "the queue it reads from"),
            (replay().out_of(&*fixture.queue), "the queue it reads from"),
            (replay().limit(0), "at least 1"),
            (fixture.mq.replay("").out_of(fixture.dead_letters()), "no name"),
            (replay().out_of(""), "no name"),
        ] {
            let error = refused.await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config);
            assert!(error.to_string().contains(said), "{error}");
        }
        let closed = fixture.mq.clone();
        fixture.mq.close().await.unwrap();
        assert_eq!(closed.replay("q").await.unwrap_err().kind(), ErrorKind::Closed);
    }

    async fn replay_close_stops_between_messages(broker: Broker) {
        let fixture = with_dead_letters(&broker, 400).await;
        let (sender, mut seen) = unbounded_channel();
        let (going, goes) = std::sync::mpsc::channel::<()>();
        let goes = std::sync::Mutex::new(goes);
        let replay = fixture
            .mq
            .replay(&*fixture.queue)
            .filter(move |message| {
                let _ = sender.send(message.position());
                let lock = goes.lock().unwrap();
                message.position() < 100
                    || tokio::task::block_in_place(|| lock.recv_timeout(SOON)).is_ok()
            })
            .start()
            .unwrap();
        while next(&mut seen).await < 100 {}
        let (outcome, ()) = tokio::join!(replay.close(), async { drop(going) });
        assert_eq!(outcome.reason, ReplayReason::Cancelled);
        assert!(outcome.moved <= 99, "{outcome}");
        fixture.eventually_ready(&fixture.queue, outcome.moved).await;
        fixture.eventually_ready(&fixture.dead_letters(), 400 - outcome.moved).await;
        assert_eq!(assert_nothing_lost(&broker, &fixture, 400).await, 0, "in both queues");
        assert_eq!(replay.close().await.moved, outcome.moved);
        fixture.mq.close().await.unwrap();
    }

    async fn client_close_ends_replay_cleanly(broker: Broker) {
        let fixture = with_dead_letters(&broker, 400).await;
        let replay = fixture.mq.replay(&*fixture.queue).start().unwrap();
        let mut progresses = replay.progresses();
        progresses.wait_for(|progress| progress.moved > 10).await.unwrap();
        fixture.mq.close().await.unwrap();
        let outcome = replay.outcome().await;
        assert_matches!(outcome.reason, ReplayReason::Cancelled | ReplayReason::Drained, "{outcome}");
        let after = Fixture { mq: broker.client().await, queue: fixture.queue.clone() };
        after.eventually_ready(&after.queue, outcome.moved).await;
        after.eventually_ready(&after.dead_letters(), 400 - outcome.moved).await;
        after.mq.close().await.unwrap();
    }

    async fn replay_dropped_at_any_poll_loses_nothing(broker: Broker) {
        let fixture = with_dead_letters(&broker, 60).await;
        for polls in 0..25 {
            let replay = fixture.mq.replay(&*fixture.queue).start().unwrap();
            for _ in 0..polls {
                tokio::task::yield_now().await;
            }
            drop(replay);
            let mut dropped = Box::pin(fixture.mq.replay(&*fixture.queue).limit(2).into_future());
            for _ in 0..polls {
                if dropped.as_mut().now_or_never().is_some() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        assert_nothing_lost(&broker, &fixture, 60).await;
        fixture.mq.close().await.unwrap();
    }

    async fn deadline_ends_replay_and_settles_published(broker: Broker) {
        let fixture = with_dead_letters(&broker, 50).await;
        let none = fixture.mq.replay(&*fixture.queue).deadline(Duration::ZERO).await.unwrap();
        assert_eq!(none.to_string(), "moved 0, skipped 0 (deadline)");
        let outcome = fixture
            .mq
            .replay(&*fixture.queue)
            .deadline(Duration::from_secs(2))
            .filter(|message| {
                if message.position() == 10 {
                    tokio::task::block_in_place(|| std::thread::sleep(Duration::from_secs(2)));
                }
                true
            })
            .await
            .unwrap();
        assert_eq!(outcome.reason, ReplayReason::Deadline);
        assert!((1..=10).contains(&outcome.moved), "{outcome}");
        fixture.eventually_ready(&fixture.queue, outcome.moved).await;
        fixture.eventually_ready(&fixture.dead_letters(), 50 - outcome.moved).await;
        fixture.mq.close().await.unwrap();
    }

    async fn filter_panic_fails_replay_without_loss(broker: Broker) {
        let fixture = with_dead_letters(&broker, 20).await;
        let outcome = fixture
            .mq
            .replay(&*fixture.queue)
            .filter(|message| {
                assert_ne!(number(message.body()), 7, "on purpose");
                true
            })
            .await
            .unwrap();
        assert_eq!((outcome.reason, outcome.moved), (ReplayReason::Failed, 7));
        let error = outcome.error().unwrap();
        assert!(error.to_string().contains("the filter panicked"), "{error}");
        assert!(error.message_id().is_some());
        fixture.eventually_ready(&fixture.queue, 7).await;
        fixture.eventually_ready(&fixture.dead_letters(), 13).await;
        assert_eq!(numbers(&broker, &fixture.dead_letters()).await, Vec::from_iter(7..20));
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_broker_fails_replay_after_timeout() {
    let broker = Broker::memory();
    let memory = broker.memory.clone().unwrap();
    let fixture = with_dead_letters(&broker, 5).await;
    memory.block("low on memory");
    let outcome = fixture.mq.replay(&*fixture.queue).await.unwrap();
    assert_eq!((outcome.reason, outcome.moved), (ReplayReason::Failed, 0));
    assert_eq!(outcome.error().unwrap().kind(), ErrorKind::Blocked);
    assert_eq!(memory.queue(&fixture.dead_letters()).unwrap().len(), 5);
    memory.unblock();
    fixture.mq.close().await.unwrap();
}

#[tokio::test]
async fn connection_loss_fails_replay_without_loss() {
    let broker = Broker::memory();
    let fixture = with_dead_letters(&broker, 500).await;
    let memory = broker.memory.clone().unwrap();
    let dropped = memory.clone();
    let outcome = fixture
        .mq
        .replay(&*fixture.queue)
        .filter(move |message| {
            if message.position() == 100 {
                dropped.drop_connections();
            }
            true
        })
        .await
        .unwrap();
    assert_eq!(outcome.reason, ReplayReason::Failed);
    assert!(outcome.error().unwrap().is_transient(), "{:?}", outcome.error());
    assert_nothing_lost(&broker, &fixture, 500).await;
    fixture.mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn client_close_ignores_replay_dropped_before_start() {
    let fixture = with_dead_letters(&Broker::memory(), 1).await;
    let begun = tokio::time::Instant::now();
    drop(fixture.mq.replay(&*fixture.queue).start().unwrap());
    fixture.mq.close().await.unwrap();
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
}
