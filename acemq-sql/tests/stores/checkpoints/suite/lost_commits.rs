//! The checkpoint changes under a running projection, as in a failover, a restore or a manual rewind.

use std::assert_matches;

use acemq::{
    consume::{ConsumerState, OnFailure},
    health::HealthStatus,
    streams::{STREAM_FILTER_VALUE, StreamCheckpointStore as _, StreamConsumer, StreamStop},
};
use testkit::eventually;

use super::{
    Checkpoints, database,
    ledger::{Ledger, MOMENT, READER, SOON, handled_up_to, project},
};

impl Ledger {
    /// Takes back the checkpoint and the effects, so that offset 4 is the last one handled.
    pub(super) async fn rewind(&self) {
        let mut transaction = self.database.pool.begin().await.unwrap();
        for sql in [
            "UPDATE acemq_stream_checkpoint SET last_offset = 4",
            "DELETE FROM effects WHERE number > 4",
        ] {
            sqlx::query(sql).execute(&mut *transaction).await.unwrap();
        }
        transaction.commit().await.unwrap();
    }

    /// Writes a message that no transaction is begun for.
    pub(super) async fn write_undecodable(&self) {
        self.mq.publisher::<bool>("", &*self.stream).send(&true).await.unwrap();
    }

    /// Writes the even numbers with the filter value `even`, and the others with `odd`.
    pub(super) async fn write_with_parity(&self, numbers: std::ops::Range<u64>) {
        for number in numbers {
            let parity = if number.is_multiple_of(2) { "even" } else { "odd" };
            let send = self.mq.send_to_queue(&self.stream, &number);
            send.header(STREAM_FILTER_VALUE, parity).await.unwrap();
        }
    }

    /// Starts a reader that skips failures and saves after each, and waits for ten messages.
    async fn project_ten(&self) -> StreamConsumer {
        self.write(0..10).await;
        let reader = self.reader().on_failure(OnFailure::skip()).checkpoint_every(1, MOMENT);
        let consumer = reader.start_in_transaction(self.store.clone(), project).await.unwrap();
        handled_up_to(&consumer, 9).await;
        consumer
    }

    /// Waits for this checkpoint, and asserts that `effects` messages took effect once each.
    pub(super) async fn assert_reaches(&self, checkpoint: u64, effects: u64) {
        let what = format!("the checkpoint is {checkpoint}");
        eventually(&what, SOON, async || self.place().await == Some(checkpoint)).await;
        assert_eq!(self.effects().await, (effects, effects));
    }
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn reader_repeats_lost_commits_at_its_next_message() {
    let ledger = Ledger::open().await;
    let consumer = ledger.project_ten().await;
    ledger.rewind().await;
    ledger.write(10..15).await;
    ledger.assert_reaches(15, 15).await;
    handled_up_to(&consumer, 14).await;
    let counters = consumer.counters();
    assert_eq!((counters.handled, counters.skipped, counters.retried), (20, 0, 0));
    assert_eq!(ledger.mq.health().await.status, HealthStatus::Up);
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn save_of_skipped_message_does_not_pass_lost_commits() {
    let ledger = Ledger::open().await;
    let _consumer = ledger.project_ten().await;
    ledger.rewind().await;
    ledger.write_undecodable().await;
    ledger.assert_reaches(11, 10).await;
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn final_save_does_not_pass_lost_commits() {
    let ledger = Ledger::open().await;
    ledger.write(0..10).await;
    let reader = ledger.reader().on_failure(OnFailure::skip()).checkpoint_every(100, 10 * SOON);
    let consumer = reader.start_in_transaction(ledger.store.clone(), project).await.unwrap();
    handled_up_to(&consumer, 9).await;
    ledger.rewind().await;
    ledger.write_undecodable().await;
    handled_up_to(&consumer, 10).await;
    consumer.close().await.unwrap();
    assert_eq!(ledger.place().await, Some(5));
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn restarted_reader_with_filter_repeats_lost_commits() {
    let ledger = Ledger::open_at(testkit::amqp4_url()).await;
    let start = async || {
        let reader = ledger.reader().filter("even").checkpoint_every(1, MOMENT);
        reader.start_in_transaction(ledger.store.clone(), project).await.unwrap()
    };
    ledger.write_with_parity(0..11).await;
    let first = start().await;
    ledger.assert_reaches(11, 6).await;
    first.close().await.unwrap();

    // It has made no commit of its own, and relies on the checkpoint that it has loaded.
    let _second = start().await;
    ledger.rewind().await;
    ledger.write_with_parity(11..15).await;
    ledger.assert_reaches(15, 8).await;
    ledger.end().await;
}

// promise: BX-8
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn two_replicas_apply_once_across_rewinds_under_traffic() {
    let ledger = Ledger::open().await;
    let _first = ledger.project_ten().await;
    let other = Checkpoints::new(ledger.database.another_pool().await);
    let _second = ledger.reader().start_in_transaction(other, project).await.unwrap();
    for from in [10, 20, 30] {
        ledger.write(from..from + 10).await;
        eventually("some are handled", SOON, async || ledger.place().await > Some(from)).await;
        ledger.rewind().await;
    }
    ledger.write(40..41).await;
    ledger.assert_reaches(41, 41).await;
    ledger.end().await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn deleted_checkpoint_halts_reader_and_stays_deleted() {
    for is_skipped in [false, true] {
        let ledger = Ledger::open().await;
        let consumer = ledger.project_ten().await;
        ledger.store.forget(&ledger.stream, READER).await.unwrap();
        if is_skipped {
            ledger.write_undecodable().await;
        } else {
            ledger.write(10..11).await;
        }
        let is_halted = async || matches!(consumer.state(), ConsumerState::Halted { .. });
        eventually("it halts", SOON, is_halted).await;
        let stop = consumer.stopped_by().unwrap();
        assert_matches!(stop, StreamStop::CheckpointMissing { .. });
        assert_eq!(ledger.mq.health().await.status, HealthStatus::Degraded);
        consumer.close().await.unwrap();
        assert_eq!((ledger.effects().await, ledger.place().await), ((10, 10), None));
        ledger.end().await;
    }
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn replicas_that_filter_and_skip_apply_once() {
    let ledger = Ledger::open_at(testkit::amqp4_url()).await;
    ledger.write_with_parity(0..1).await;
    let mut replicas = Vec::new();
    for store in [ledger.store.clone(), Checkpoints::new(ledger.database.another_pool().await)] {
        let reader = ledger.reader().filter("even").match_unfiltered();
        let reader = reader.on_failure(OnFailure::skip()).checkpoint_every(1, MOMENT);
        let consumer = reader.start_in_transaction(store, project).await.unwrap();
        eventually("it has started", SOON, async || consumer.last_handled_offset() == Some(0))
            .await;
        replicas.push(consumer);
    }
    // Each round takes three offsets: one is filtered, one is handled and one is skipped.
    for round in 0..20 {
        ledger.write_with_parity(2 * round + 1..2 * round + 3).await;
        ledger.write_undecodable().await;
    }
    ledger.assert_reaches(61, 21).await;
    for consumer in &replicas {
        handled_up_to(consumer, 60).await;
        assert_eq!((consumer.counters().skipped, consumer.stopped_by()), (20, None));
    }
    ledger.end().await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn running_reader_obeys_checkpoint_that_was_moved_ahead() {
    let ledger = Ledger::open().await;
    let consumer = ledger.project_ten().await;
    ledger.store.save(&ledger.stream, READER, 13).await.unwrap();
    ledger.write(10..15).await;
    handled_up_to(&consumer, 14).await;
    assert_eq!((consumer.counters().duplicates, ledger.effects().await), (3, (12, 12)));
    ledger.end().await;
}

#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn stopped_reader_resumes_at_rewound_or_forgotten_checkpoint() {
    let ledger = Ledger::open().await;
    let start = || ledger.reader().start_in_transaction(ledger.store.clone(), project);
    ledger.project_ten().await.close().await.unwrap();
    ledger.rewind().await;
    let consumer = start().await.unwrap();
    ledger.assert_reaches(10, 10).await;
    consumer.close().await.unwrap();

    ledger.database.execute("DELETE FROM effects").await;
    ledger.store.forget(&ledger.stream, READER).await.unwrap();
    let _consumer = start().await.unwrap();
    ledger.assert_reaches(10, 10).await;
    ledger.end().await;
}

/// Its effects are elsewhere, so the database has not lost them.
#[database::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs RabbitMQ"]
async fn reader_without_transactions_restores_its_checkpoint() {
    let ledger = Ledger::open().await;
    let reader = ledger.reader().checkpoint(ledger.store.clone()).checkpoint_every(1, MOMENT);
    let consumer = reader.start(async |_: acemq::Message<u64>| Ok(())).await.unwrap();
    ledger.write(0..10).await;
    ledger.assert_reaches(10, 0).await;
    ledger.store.forget(&ledger.stream, READER).await.unwrap();
    ledger.write(10..11).await;
    ledger.assert_reaches(11, 0).await;
    assert_eq!((consumer.counters().handled, consumer.stopped_by()), (11, None));
    ledger.end().await;
}
