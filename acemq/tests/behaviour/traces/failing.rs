//! Deliveries that fail.

use std::time::Duration;

use acemq::{Ack, HandlerError, Message, RetryPolicy, consume::OnFailure};
use testkit::traces::{assert_chain, attribute};

use super::{
    ATTEMPT, assert_failed, assert_has, assert_succeeded, event, every_broker, memory, on,
};
use crate::consumer::fixture::{Fixture, recorder};

const DELAY: Duration = Duration::from_millis(10);
const REASON: &str = "messaging.acemq.reason";

async fn fail(message: Message<String>) -> Result<Ack, HandlerError> {
    match message.payload().as_str() {
        "reject" => Err(acemq::fatal("no such customer").into()),
        "park" => Ok(Ack::park("ä".repeat(5_000))),
        _ => Err(HandlerError::from("the bank is away")),
    }
}

// promises: TE-3, TE-4
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn attempts_and_replay_are_children_of_publish() {
    on(every_broker(), async |_, fixture @ Fixture { mq, queue }, traces| {
        let consumer = mq.consumer(queue).retry(RetryPolicy::fixed(2, DELAY));
        let consumer = consumer.start(fail).await.unwrap();
        fixture.send("o-1").await;
        traces.named::<2>(&format!("{queue} process")).await;
        consumer.close().await.unwrap();
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        assert_eq!(mq.replay(queue).await.unwrap().moved, 1);
        let _consumer = mq.consumer::<String>(queue).start(recorder().0).await.unwrap();

        let [publish] = traces.named(&format!("{queue} publish")).await;
        let [first, last, replayed] = traces.named(&format!("{queue} process")).await;
        for attempt in [&first, &last, &replayed] {
            assert_chain(&[&publish, attempt]);
        }
        assert_succeeded(&first, "retried");
        assert_has(
            event(&first, "message.retried"),
            &[(ATTEMPT, "1"), (REASON, "the bank is away")],
        );
        assert_failed(&last, "dead_lettered", "dead_lettered", "the bank is away");
        let reason = "exhausted 2 attempts: the bank is away";
        assert_has(event(&last, "message.dead_lettered"), &[(ATTEMPT, "2"), (REASON, reason)]);
        assert_succeeded(&replayed, "acked");
    })
    .await;
}

// promise: TE-4
#[tokio::test]
async fn in_place_attempts_are_children_of_publish() {
    on(memory(), async |_, fixture @ Fixture { mq, queue }, traces| {
        let ordered = mq.consumer(queue).assume_single_consumer().ordered_by_key();
        let _consumer =
            ordered.on_failure(OnFailure::retry_in_place(2, DELAY)).start(fail).await.unwrap();
        fixture.send("o-1").await;

        let [first, halted] = traces.named(&format!("{queue} process")).await;
        let [publish] = traces.named(&format!("{queue} publish")).await;
        assert_chain(&[&publish, &first]);
        assert_chain(&[&publish, &halted]);
        assert_has(event(&first, "message.retried"), &[("messaging.acemq.retry_delay_ms", "10")]);
        assert_failed(&halted, "failed", "failed", "the bank is away");
    })
    .await;
}

// promise: TE-3
#[tokio::test]
async fn reject_and_park_spans_fail_with_bounded_reason() {
    on(memory(), async |_, fixture @ Fixture { mq, queue }, traces| {
        let _consumer = mq.consumer(queue).start(fail).await.unwrap();
        fixture.send("reject").await;
        fixture.send("park").await;

        let [rejected, parked] = traces.named(&format!("{queue} process")).await;
        assert_failed(&rejected, "rejected", "rejected", "no such customer");
        event(&rejected, "message.dead_lettered");
        assert_failed(&parked, "parked", "parked", "ää");
        let reason = attribute(event(&parked, "message.parked"), REASON).unwrap();
        assert!((999..=1_000).contains(&reason.len()), "{reason}");
    })
    .await;
}

// promise: TE-3
#[tokio::test(start_paused = true)]
async fn failed_copy_is_span_event_naming_queue() {
    for (payload, name, key, suffix) in [
        ("reject", "message.set_aside_failed", "messaging.acemq.target", "dlq"),
        ("fail", "retry.rung_missing", "messaging.acemq.rung", "retry."),
    ] {
        on(memory(), async |_, fixture @ Fixture { mq, queue }, traces| {
            let policy = RetryPolicy::fixed(2, Duration::from_secs(60));
            mq.declare_queue(&acemq::Queue::new(queue).dead_letters().retries(policy.clone()))
                .await
                .unwrap();
            let _consumer =
                mq.consumer(queue).declare(false).retry(policy).start(fail).await.unwrap();
            mq.delete_queue(&fixture.dead_letters()).await.unwrap();
            mq.delete_queue(&format!("{queue}.retry.quorum.1m")).await.unwrap();
            fixture.send(payload).await;

            let [returned] = traces.named(&format!("{queue} process")).await;
            assert_failed(&returned, "failed", "failed", "");
            let missing = attribute(event(&returned, name), key).unwrap();
            assert!(missing.starts_with(&format!("{queue}.{suffix}")), "{missing}");
        })
        .await;
    }
}
