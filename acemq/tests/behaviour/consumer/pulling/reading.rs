//! Starting, and the order of the stream through pauses and reconnects.

use std::sync::Arc;

use acemq::{
    ErrorKind, Json, Result, codec::Decode, consume::RateLimit, idempotency::MemoryIdempotencyStore,
};
use bytes::Bytes;
use futures_util::FutureExt as _;
use testkit::logs;
use tokio::{sync::Semaphore, time::sleep};

use super::*;
use crate::{
    consumer::{fixture::settled, losses::wait_for_resubscribe, recovering::Line},
    on_every_broker,
};

/// Takes ten seconds for each even number, like a claim check with a large payload.
#[derive(Debug)]
struct SlowWhenEven;

impl Decode<u32> for SlowWhenEven {
    fn accepts(&self, _: Option<&str>) -> bool {
        true
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> Result<u32> {
        let number: u32 = Json.decode(body, content_type).await?;
        if number.is_multiple_of(2) {
            sleep(10 * SECOND).await;
        }
        Ok(number)
    }
}

/// Decodes job 2 only once it has permits.
#[derive(Debug)]
struct Gated(Arc<Semaphore>);

impl Decode<u32> for Gated {
    fn accepts(&self, _: Option<&str>) -> bool {
        true
    }

    async fn decode(&self, body: Bytes, content_type: Option<&str>) -> Result<u32> {
        if body == "2" {
            drop(self.0.acquire().await);
        }
        Json.decode(body, content_type).await
    }
}

on_every_broker! {
    async fn pause_during_slow_decode_keeps_order(broker: Broker) {
        for resumes_first in [true, false] {
            let fixture = backlog_in(&broker, 6, |queue| queue.delivery_limit(20)).await;
            let gate = Arc::new(Semaphore::new(0));
            let builder = builder(&fixture).codec(Gated(Arc::clone(&gate)));
            let mut jobs = builder.deliveries().await.unwrap();
            in_flight(&jobs, 3).await;
            jobs.consumer().pause().await.unwrap();
            if !resumes_first {
                gate.add_permits(1);
                in_flight(&jobs, 0).await;
            }
            jobs.consumer().resume().await.unwrap();
            gate.add_permits(1);
            assert_eq!(read(&mut jobs, 6).await, Vec::from_iter(0..6));
            settled(&jobs.consumer(), 6).await;
            assert_eq!(jobs.consumer().counters().losses, 0);
            fixture.mq.close().await.unwrap();
        }
    }

    async fn backlog_is_read_in_order(broker: Broker) {
        let fixture = backlog(&broker, 500).await;
        let mut jobs = builder(&fixture).prefetch(100).deliveries().await.unwrap();
        assert_eq!(read(&mut jobs, 500).await, Vec::from_iter(0..500));
        settled(&jobs.consumer(), 500).await;
        fixture.mq.close().await.unwrap();
    }

    async fn prefetch_bounds_unread_and_unsettled_messages(broker: Broker) {
        let fixture = backlog(&broker, 30).await;
        let mut jobs = builder(&fixture).deliveries().await.unwrap();
        let (_, acker) = pull(&mut jobs).await;
        in_flight(&jobs, PREFETCH).await;
        fixture.eventually_ready(&fixture.queue, 10).await;
        acker.ack();
        fixture.eventually_ready(&fixture.queue, 9).await;
        fixture.mq.close().await.unwrap();
    }

    async fn undecodable_message_is_parked_and_never_yielded(broker: Broker) {
        let fixture = backlog(&broker, 1).await;
        fixture.send("no number").await;
        fixture.mq.send_to_queue(&fixture.queue, &1).await.unwrap();
        let mut jobs = builder(&fixture).deliveries().await.unwrap();
        assert_eq!(read(&mut jobs, 2).await, [0, 1]);
        fixture.eventually_ready(&fixture.parked(), 1).await;
        fixture.mq.close().await.unwrap();
    }

    async fn pause_requeues_unread_messages_in_order(broker: Broker) {
        let fixture = backlog(&broker, PREFETCH).await;
        let mut jobs = builder(&fixture).deliveries().await.unwrap();
        let (_, taken) = pull(&mut jobs).await;
        in_flight(&jobs, PREFETCH).await;

        jobs.consumer().pause().await.unwrap();
        assert!(jobs.next().now_or_never().is_none());
        fixture.eventually_ready(&fixture.queue, 19).await;
        taken.ack();
        settled(&jobs.consumer(), 1).await;

        jobs.consumer().resume().await.unwrap();
        assert_eq!(read(&mut jobs, 19).await, Vec::from_iter(1..PREFETCH));
        assert_eq!(jobs.consumer().counters().losses, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn verdicts_from_lost_channel_settle_no_other_delivery(broker: Broker) {
        let fixture = backlog(&broker, 10).await;
        let mut line = Line::to(&broker).await;
        let mq = acemq::connect(line.url()).await.unwrap();
        let mut jobs = mq.consumer::<u32>(&fixture.queue).deliveries().await.unwrap();
        let consumer = jobs.consumer();
        let (_, first) = pull(&mut jobs).await;
        let (_, second) = pull(&mut jobs).await;
        in_flight(&jobs, 10).await;

        line.cut(&mut consumer.states()).await;
        wait_for_resubscribe(&consumer, 1).await;
        // The redeliveries have the tags of the stale ones. The unread ones are gone.
        in_flight(&jobs, 12).await;
        first.ack();
        second.fail(acemq::fatal("too late"));
        in_flight(&jobs, 10).await;
        jobs.close().await.unwrap();

        fixture.eventually_ready(&fixture.queue, 10).await;
        assert_eq!(fixture.ready(&fixture.dead_letters()).await, 0);
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn slow_decoding_keeps_order() {
    let broker = Broker::memory();
    let fixture = backlog(&broker, 6).await;
    let mut jobs = builder(&fixture).codec(SlowWhenEven).deliveries().await.unwrap();
    assert_eq!(read(&mut jobs, 6).await, Vec::from_iter(0..6));
}

#[tokio::test(start_paused = true)]
async fn message_decoded_during_pause_is_requeued() {
    let broker = Broker::memory();
    let fixture = backlog(&broker, 3).await;
    let mut jobs = builder(&fixture).codec(SlowWhenEven).deliveries().await.unwrap();
    in_flight(&jobs, 3).await;
    jobs.consumer().pause().await.unwrap();
    assert!(timeout(SOON, jobs.next()).await.is_err());
    assert_eq!(fixture.ready(&fixture.queue).await, 3);
}

#[tokio::test(start_paused = true)]
async fn span_names_message_and_ends_with_its_verdict() {
    let (log, _guard) = logs::of_this_thread();
    let broker = Broker::memory();
    let fixture = backlog(&broker, 2).await;
    let mut jobs = builder(&fixture).deliveries().await.unwrap();
    read(&mut jobs, 1).await;
    let (job, acker) = pull(&mut jobs).await;
    acker.span().in_scope(|| tracing::info!("charging"));
    assert_eq!(log.lines_with(&["consume", job.id(), "charging"]).len(), 1);

    let ends = || log.lines_with(&["consume", job.id(), "close"]).len();
    assert_eq!(ends(), 0);
    acker.ack();
    settled(&jobs.consumer(), 2).await;
    assert_eq!(ends(), 1);
}

#[tokio::test]
async fn options_that_need_handler_are_refused() {
    let broker = Broker::memory();
    let fixture = backlog(&broker, 1).await;
    let jobs = || builder(&fixture);
    let refused = [
        ("`idempotent`", jobs().idempotent(MemoryIdempotencyStore::new())),
        ("`idempotency_key`", jobs().idempotency_key(|job| job.payload().to_string())),
        ("`in_progress_wait`", jobs().in_progress_wait(2 * SECOND)),
        ("`concurrency`", jobs().concurrency(2)),
        ("`handler_timeout`", jobs().handler_timeout(SECOND)),
        ("a `layer`", jobs().layer(async |_, next| next.run().await)),
        ("`rate_limit`", jobs().rate_limit(RateLimit::per_second(1))),
        ("`circuit_breaker`", jobs().circuit_breaker(2, SECOND)),
        ("an ordering option", jobs().ordered_by_key()),
        ("an ordering option", jobs().ordered_by_header("tenant")),
        ("an ordering option", jobs().ordered_by(u32::to_string)),
    ];
    for (option, builder) in refused {
        let error = builder.deliveries().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config, "{error}");
        let conflict = format!("`deliveries` cannot be combined with {option}");
        assert!(error.to_string().contains(&conflict), "{error}");
    }
    let untouched = broker.memory.unwrap().queue(&fixture.queue).unwrap();
    assert!(!untouched[0].is_redelivered());
}

#[tokio::test]
async fn missing_queue_fails_start() {
    let broker = Broker::memory();
    let error = broker.client().await.consumer::<u32>("jobs").deliveries().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

/// A reader with an unread suspect, job 0, which has arrived behind the unread job 1.
async fn with_unread_suspect(broker: &Broker) -> Deliveries<u32> {
    let fixture = backlog(broker, 1).await;
    for _ in 0..2 {
        let jobs = builder(&fixture).deliveries().await.unwrap();
        in_flight(&jobs, 1).await;
        jobs.close().await.unwrap();
    }
    fixture.mq.send_to_queue(&fixture.queue, &1).await.unwrap();
    let jobs = builder(&fixture).crash_limit(3).deliveries().await.unwrap();
    in_flight(&jobs, 2).await;
    sleep(5 * SECOND).await;
    jobs
}

#[tokio::test(start_paused = true)]
async fn suspect_overtakes_unread_messages() {
    let broker = Broker::memory();
    let mut jobs = with_unread_suspect(&broker).await;
    assert_eq!(read(&mut jobs, 2).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn unread_suspect_is_not_blamed_for_pause_or_close() {
    for pauses in [false, true] {
        let broker = Broker::memory();
        let jobs = with_unread_suspect(&broker).await;
        let consumer = jobs.consumer();
        if pauses {
            consumer.pause().await.unwrap();
            in_flight(&jobs, 0).await;
        }
        jobs.close().await.unwrap();

        let next = broker.client().await.consumer(consumer.queue()).crash_limit(3);
        let mut payloads = read(&mut next.deliveries().await.unwrap(), 2).await;
        payloads.sort_unstable();
        assert_eq!(payloads, [0, 1]);
    }
}
