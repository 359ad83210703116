//! Projections whose handler takes batches.

use std::{
    future::pending,
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use acemq::{
    ErrorKind, Message,
    consume::{ConsumerState, OnFailure},
    streams::{
        MemoryStreamCheckpoints, StreamCheckpointStore as _, StreamConsumer, StreamConsumerBuilder,
        StreamStop,
    },
};
use testkit::{Proxy, eventually, unique};
use tokio::sync::Semaphore;

use super::{
    Checkpoints, Database, database,
    ledger::{
        Handled, Ledger, MOMENT, READER, SOON, Transaction, handled_up_to, project, take_effect,
    },
};

/// A wait with which only full batches start, so that their bounds do not depend on timing.
const UNTIL_FULL: Duration = Duration::MAX;

async fn project_all(messages: Vec<Message<u64>>, transaction: &mut Transaction) -> Handled {
    for message in messages {
        project(message, transaction).await?;
    }
    Ok(())
}

/// The numbers that each handler call has received.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<Vec<u64>>>>);

impl Calls {
    /// Starts a reader with full batches of five. Its handler writes, and then returns `outcome`.
    async fn start(
        reader: StreamConsumerBuilder<u64>,
        store: &Checkpoints,
        outcome: fn(&[u64]) -> Handled,
    ) -> (StreamConsumer, Self) {
        let calls = Self::default();
        let record = calls.clone();
        let handler = async move |batch: Vec<Message<u64>>, transaction: &mut Transaction| {
            let numbers: Vec<u64> = batch.iter().map(|message| *message.payload()).collect();
            record.0.lock().unwrap().push(numbers.clone());
            project_all(batch, transaction).await?;
            outcome(&numbers)
        };
        let start = reader.batch(5, UNTIL_FULL).start_in_transaction(store.clone(), handler);
        (start.await.unwrap(), calls)
    }

    #[track_caller]
    fn assert(&self, expected: &[Range<u64>]) {
        let expected: Vec<Vec<u64>> = expected.iter().cloned().map(Vec::from_iter).collect();
        assert_eq!(*self.0.lock().unwrap(), expected);
    }
}

fn succeed(_: &[u64]) -> Handled {
    Ok(())
}

fn fail_on_seven(numbers: &[u64]) -> Handled {
    if numbers.contains(&7) { Err("seven".into()) } else { Ok(()) }
}

async fn failed_offset(consumer: &StreamConsumer) -> (u64, u32) {
    let is_halted = async || matches!(consumer.state(), ConsumerState::Halted { .. });
    eventually("it halts", SOON, is_halted).await;
    match consumer.stopped_by() {
        Some(StreamStop::Failed { offset, attempts, .. }) => (offset, attempts),
        other => panic!("{other:?}"),
    }
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batches_give_the_result_of_single_messages() {
    // The result depends on the order of the messages.
    async fn fold(number: Message<u64>, transaction: &mut Transaction) -> Handled {
        let number = number.payload();
        let update = format!("UPDATE effects SET number = (number * 31 + {number}) % 1000003");
        sqlx::query(sqlx::AssertSqlSafe(update)).execute(&mut **transaction).await?;
        Ok(())
    }
    let fold_all = async |batch: Vec<Message<u64>>, transaction: &mut Transaction| -> Handled {
        for number in batch {
            fold(number, transaction).await?;
        }
        Ok(())
    };
    for url in [testkit::amqp_url(), testkit::amqp4_url()] {
        let ledger = Ledger::open_at(url).await;
        ledger.write(0..250).await;
        let mut results = Vec::new();
        for in_batches in [false, true] {
            ledger.database.execute("INSERT INTO effects (number) VALUES (1)").await;
            let (reader, store) = (ledger.reader(), ledger.store.clone());
            let start = if in_batches {
                reader.batch(100, MOMENT).start_in_transaction(store, fold_all)
            } else {
                reader.start_in_transaction(store, fold)
            };
            let consumer = start.await.unwrap();
            handled_up_to(&consumer, 249).await;
            consumer.close().await.unwrap();
            let folded = ledger.database.text("number", "FROM effects").await;
            results.push((folded, ledger.place().await, consumer.counters()));
            ledger.database.execute("DELETE FROM effects").await;
            ledger.store.forget(&ledger.stream, READER).await.unwrap();
        }
        assert_eq!(results[0], results[1]);
        ledger.end().await;
    }
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn default_prefetch_fills_large_batches() {
    let ledger = Ledger::open_at(testkit::amqp4_url()).await;
    ledger.write(0..700).await;
    let count = async |batch: Vec<Message<u64>>, transaction: &mut Transaction| {
        assert_eq!(batch.len(), 300);
        take_effect(transaction, *batch[0].payload()).await
    };
    let reader = ledger.reader().batch(300, UNTIL_FULL);
    let consumer = reader.start_in_transaction(ledger.store.clone(), count).await.unwrap();
    handled_up_to(&consumer, 599).await;
    // The batch that is still filling is left to the next consumer.
    consumer.close().await.unwrap();
    assert_eq!((ledger.effects().await, ledger.place().await), ((2, 2), Some(600)));
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn poison_message_in_batch_halts_reader_at_its_offset() {
    let panic_on_seven = |numbers: &[u64]| {
        assert!(!numbers.contains(&7));
        Ok(())
    };
    for outcome in [fail_on_seven, panic_on_seven] {
        let ledger = Ledger::open().await;
        ledger.write(0..15).await;
        let (consumer, calls) = Calls::start(ledger.reader(), &ledger.store, outcome).await;
        assert_eq!(failed_offset(&consumer).await, (7, 1));
        calls.assert(&[0..5, 5..10, 5..6, 6..7, 7..8]);
        assert_eq!((ledger.effects().await, ledger.place().await), ((7, 7), Some(7)));
        ledger.end().await;
    }
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn poison_message_in_batch_is_retried_and_skipped_alone() {
    let ledger = Ledger::open().await;
    ledger.write(0..15).await;
    let reader = ledger.reader().on_failure(OnFailure::retry_in_place(2, MOMENT).then_skip());
    let (consumer, calls) = Calls::start(reader, &ledger.store, fail_on_seven).await;
    handled_up_to(&consumer, 14).await;
    calls.assert(&[0..5, 5..10, 5..6, 6..7, 7..8, 7..8, 8..9, 9..10, 10..15]);
    let counters = consumer.counters();
    assert_eq!((counters.handled, counters.retried, counters.skipped), (14, 1, 1));
    ledger.assert_reaches(15, 14).await;
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn named_message_fails_in_its_turn_between_batches() {
    fn name_two(numbers: &[u64]) -> Handled {
        let Some(index) = numbers.iter().position(|number| *number == 2) else { return Ok(()) };
        Err(acemq::failed_items([(index, "two")]).into())
    }
    let ledger = Ledger::open().await;
    ledger.write(0..7).await;
    let (consumer, calls) = Calls::start(ledger.reader(), &ledger.store, name_two).await;
    assert_eq!(failed_offset(&consumer).await, (2, 1));
    calls.assert(&[0..5, 0..2]);
    assert_eq!((ledger.effects().await, ledger.place().await), ((2, 2), Some(2)));

    let reader = ledger.reader().on_failure(OnFailure::skip());
    let (_consumer, calls) = Calls::start(reader, &ledger.store, name_two).await;
    ledger.assert_reaches(7, 6).await;
    calls.assert(&[2..7, 3..7]);
    ledger.end().await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn snooze_delays_the_whole_batch() {
    const DELAY: Duration = Duration::from_millis(500);
    let ledger = Ledger::open().await;
    ledger.write(0..5).await;
    let calls = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&calls);
    let handler = async move |batch: Vec<Message<u64>>, transaction: &mut Transaction| {
        record.lock().unwrap().push((batch.len(), Instant::now()));
        project_all(batch, transaction).await?;
        let is_first = record.lock().unwrap().len() == 1;
        if is_first { Handled::Err(acemq::snooze(DELAY).into()) } else { Ok(()) }
    };
    let reader = ledger.reader().batch(5, UNTIL_FULL);
    let _consumer = reader.start_in_transaction(ledger.store.clone(), handler).await.unwrap();
    ledger.assert_reaches(5, 5).await;
    let calls = calls.lock().unwrap().clone();
    assert!(matches!(calls[..], [(5, first), (5, second)] if first + DELAY <= second), "{calls:?}");
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batch_does_not_pass_undecodable_message() {
    let ledger = Ledger::open().await;
    ledger.write(0..2).await;
    ledger.write_undecodable().await;
    ledger.write(3..7).await;
    let (consumer, calls) = Calls::start(ledger.reader(), &ledger.store, succeed).await;
    assert_eq!(failed_offset(&consumer).await, (2, 1));
    assert_eq!(*calls.0.lock().unwrap(), [[0, 1]]);
    assert_eq!((ledger.effects().await, ledger.place().await), ((2, 2), Some(2)));

    // The messages after a skipped one still share a commit.
    let reader = ledger.reader().on_failure(OnFailure::skip());
    let (_consumer, calls) = Calls::start(reader, &ledger.store, succeed).await;
    ledger.assert_reaches(7, 6).await;
    assert_eq!(*calls.0.lock().unwrap(), [[3, 4, 5, 6]]);
    ledger.end().await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batch_has_only_messages_that_match_filter() {
    let ledger = Ledger::open_at(testkit::amqp4_url()).await;
    ledger.write_with_parity(0..19).await;
    let reader = ledger.reader().filter("even");
    let (_consumer, calls) = Calls::start(reader, &ledger.store, succeed).await;
    ledger.assert_reaches(19, 10).await;
    assert_eq!(*calls.0.lock().unwrap(), [[0, 2, 4, 6, 8], [10, 12, 14, 16, 18]]);
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batches_are_exactly_once_across_kills_and_cuts() {
    let ledger = Ledger::open().await;
    ledger.write(0..300).await;
    let mut proxy = Proxy::in_front_of(&ledger.url).await;
    for round in 1..=4_u64 {
        // Each batch writes, and then needs a permit to commit.
        let (written, commits) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(1)));
        let gates = (Arc::clone(&written), Arc::clone(&commits));
        let gated = async move |batch: Vec<Message<u64>>, tx: &mut Transaction| -> Handled {
            project_all(batch, tx).await?;
            gates.0.add_permits(1);
            gates.1.acquire().await?.forget();
            Ok(())
        };
        let has_written = async |batches| {
            eventually("a batch has written", SOON, async || {
                written.available_permits() == batches
            })
            .await;
        };
        let mq = acemq::connect(proxy.url_for(&ledger.url)).await.unwrap();
        let reader = ledger.reader_at(&mq).batch(10, UNTIL_FULL);
        let consumer = reader.start_in_transaction(ledger.store.clone(), gated).await.unwrap();
        has_written(2).await;
        proxy.cut().await;
        eventually("it notices", SOON, async || consumer.counters().losses > 0).await;
        proxy.restore().await;
        commits.add_permits(2);
        has_written(4).await;
        drop((consumer, mq));
        ledger.assert_reaches(round * 30, round * 30).await;
    }
    let reader = ledger.reader().batch(100, MOMENT);
    let _consumer = reader.start_in_transaction(ledger.store.clone(), project_all).await.unwrap();
    ledger.assert_reaches(300, 300).await;
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn overtaken_reader_commits_nothing_of_what_another_has_handled() {
    let ledger = Ledger::open().await;
    ledger.write(0..8).await;
    let (first, calls) = Calls::start(ledger.reader(), &ledger.store, succeed).await;
    handled_up_to(&first, 4).await;

    // While the first reader's batch is filling, a second one takes over.
    let other = Checkpoints::new(ledger.database.another_pool().await);
    let second = ledger.reader().batch(100, MOMENT).start_in_transaction(other, project_all);
    let second = second.await.unwrap();
    handled_up_to(&second, 7).await;
    second.close().await.unwrap();

    ledger.write(8..15).await;
    handled_up_to(&first, 14).await;
    calls.assert(&[0..5, 8..9, 9..10, 10..15]);
    assert_eq!(first.counters().duplicates, 3);
    ledger.assert_reaches(15, 15).await;
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn replicas_with_different_batch_sizes_apply_once() {
    let ledger = Ledger::open().await;
    let mut replicas = Vec::new();
    for size in [7, 11] {
        let store = Checkpoints::new(ledger.database.another_pool().await);
        let reader = ledger.reader().batch(size, Duration::ZERO);
        replicas.push(reader.start_in_transaction(store, project_all).await.unwrap());
    }
    ledger.write(0..200).await;
    for replica in &replicas {
        handled_up_to(replica, 199).await;
    }
    ledger.assert_reaches(200, 200).await;
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batch_does_not_pass_lost_commits() {
    let ledger = Ledger::open().await;
    ledger.write(0..10).await;
    let (consumer, calls) = Calls::start(ledger.reader(), &ledger.store, succeed).await;
    handled_up_to(&consumer, 9).await;
    ledger.rewind().await;
    ledger.write(10..15).await;
    ledger.assert_reaches(15, 15).await;
    calls.assert(&[0..5, 5..10, 5..10, 10..15]);
    ledger.end().await;
}

// promise: BX-8
#[database::server_test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn database_outage_during_batch_uses_no_attempt() {
    let ledger = Ledger::open().await;
    ledger.write(0..20).await;
    let (proxy, pool) = ledger.database.distant_pool().await;
    let proxy = Arc::new(tokio::sync::Mutex::new(proxy.unwrap()));
    let (network, is_first) = (Arc::clone(&proxy), Arc::new(AtomicBool::new(true)));
    let handler = async move |batch: Vec<Message<u64>>, tx: &mut Transaction| -> Handled {
        project_all(batch, tx).await?;
        if is_first.swap(false, Ordering::SeqCst) {
            network.lock().await.cut().await;
        }
        Ok(())
    };
    let reader = ledger.reader().batch(10, MOMENT);
    let consumer = reader.start_in_transaction(Checkpoints::new(pool), handler).await.unwrap();
    let is_waiting = async || matches!(consumer.state(), ConsumerState::Waiting { .. });
    eventually("it waits", SOON, is_waiting).await;
    assert_eq!((ledger.effects().await, ledger.place().await), ((0, 0), None));
    proxy.lock().await.restore().await;
    ledger.assert_reaches(20, 20).await;
    assert_eq!((consumer.counters().retried, consumer.stopped_by()), (0, None));
    ledger.end().await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn batch_that_times_out_is_rerun_one_by_one() {
    let ledger = Ledger::open().await;
    ledger.write(0..3).await;
    let handler = async |batch: Vec<Message<u64>>, tx: &mut Transaction| -> Handled {
        let is_alone = batch.len() == 1;
        project_all(batch, tx).await?;
        if is_alone { Ok(()) } else { pending().await }
    };
    let reader = ledger.reader().handler_timeout(Duration::from_secs(2)).batch(3, UNTIL_FULL);
    let _consumer = reader.start_in_transaction(ledger.store.clone(), handler).await.unwrap();
    ledger.assert_reaches(3, 3).await;
    ledger.end().await;
}

#[database::test]
async fn invalid_batch_settings_are_rejected() {
    let database = Database::create().await;
    let store = database.checkpoints().await;
    let mq = acemq::connect(format!("memory://{}", unique("ledger"))).await.unwrap();
    let reader = || mq.stream_consumer::<u64>("ledger").reader(READER);
    for (reader, size, fault) in [
        (reader(), 0, "batch size is 0"),
        (reader().prefetch(9), 10, "prefetch is below the batch size"),
        (reader().reader(""), 10, "requires a reader name"),
        (reader().concurrency(2), 10, "concurrency at 1"),
        (reader().checkpoint(MemoryStreamCheckpoints::new()), 10, "remove `checkpoint`"),
    ] {
        let start = reader.batch(size, MOMENT).start_in_transaction(store.clone(), project_all);
        let error = start.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        assert!(error.to_string().contains(fault), "{error}");
    }
}
