//! Failing steps, and next steps that have no queue.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{HandlerError, Message, Queue, RetryPolicy, Topology, pipeline::Pipeline};
use testkit::eventually;

use crate::{
    consumer::fixture::SOON,
    on_every_broker,
    pipeline::fixture::{Fixture, Seen},
    support::Broker,
};

const MOMENT: Duration = Duration::from_millis(10);

on_every_broker! {
    // promise: PL-7
    async fn each_step_has_own_retries_and_attempts(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c", "d"]).await;
        let seen = Seen::default();
        let fails_until = |attempt: u32, step: &'static str| {
            let seen = seen.clone();
            move |message: Message<String>| {
                seen.note(format!("{step}{}", message.attempt()));
                async move {
                    if message.attempt() < attempt {
                        return Err(HandlerError::from(format!("{step} fails")));
                    }
                    Ok(Some(message.into_payload()))
                }
            }
        };
        let line = Pipeline::<String>::builder(&fixture.mq, &*fixture.name)
            .step("a", fails_until(3, "a"))
            .retry(RetryPolicy::fixed(3, MOMENT))
            .step("b", fails_until(2, "b"))
            .retry(RetryPolicy::fixed(2, MOMENT))
            .step("c", fails_until(2, "c"))
            .retry(RetryPolicy::none())
            .last("d", seen.last())
            .start()
            .await
            .unwrap();
        line.send(&"o-1".to_owned()).await.unwrap();
        assert_eq!(fixture.reasons("c", 1).await.len(), 1);
        assert_eq!(seen.all(), ["a1", "a2", "a3", "b1", "b2", "c1"]);
        for (step, failed) in [("a", 2), ("b", 1), ("c", 1), ("d", 0)] {
            eventually("the step knows", SOON, async || {
                line.step(step).unwrap().stats().await.unwrap().failed == failed
            })
            .await;
        }
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn unroutable_next_step_fails_and_keeps_input(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "later", "end"]).await;
        let seen = Seen::default();
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", seen.step("a"))
            .retry(RetryPolicy::none())
            .step("b", seen.step("b"))
            .retry(RetryPolicy::fixed(100, Duration::from_millis(50)))
            .last("end", seen.last())
            .start()
            .await
            .unwrap();
        // Without retries it is dead-lettered.
        line.send(&"o-1".to_owned()).through(["a", "nobody"]).await.unwrap();
        let reasons = fixture.reasons("a", 1).await;
        assert!(
            reasons[0].contains("exhausted 1 attempt: it was handled and did not arrive at the step")
                && reasons[0].contains("nobody"),
            "{reasons:?}"
        );
        assert_eq!(line.step("a").unwrap().stats().await.unwrap().completed, 0);

        // With retries it continues once the step exists.
        line.send(&"o-2".to_owned()).through(["b", "later"]).await.unwrap();
        eventually("it was tried", SOON, async || seen.all().len() >= 3).await;
        let later = fixture.queue("later");
        let serves =
            Topology::new().queue(Queue::new(&*later)).bind(&*later, &*fixture.name, "later");
        fixture.mq.declare(&serves).await.unwrap();
        eventually("it went on", SOON, async || fixture.ready(&later).await == 1).await;
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn step_panic_fails_only_its_message(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let seen = Seen::default();
        let fragile = |message: Message<String>| {
            // Panics both before returning the future and inside it.
            assert!(message.payload() != "at once", "no future");
            async move {
                assert!(message.payload() != "later", "in the future");
                anyhow::Ok(Some(message.into_payload()))
            }
        };
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", fragile)
            .retry(RetryPolicy::none())
            .last("b", seen.last())
            .start()
            .await
            .unwrap();
        for order in ["at once", "later", "o-1"] {
            line.send(&order.to_owned()).await.unwrap();
        }
        seen.eventually(&["o-1."]).await;
        let reasons = fixture.reasons("a", 2).await;
        for panic in ["no future", "in the future"] {
            let said = format!("exhausted 1 attempt: the handler panicked: {panic}");
            assert!(reasons.iter().any(|reason| reason.contains(&said)), "{reasons:?}");
        }
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn unencodable_or_oversized_output_is_not_retried(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let ran = Arc::new(AtomicU32::new(0));
        let count = {
            let ran = Arc::clone(&ran);
            move |message: Message<u32>| {
                ran.fetch_add(1, Ordering::SeqCst);
                let size = *message.payload() as usize;
                async move { anyhow::Ok(Some(if size == 0 { vec![f64::NAN] } else { vec![0.5; size] })) }
            }
        };
        let mq = acemq::connect(&*broker.url).largest_body(1_000).await.unwrap();
        let line = Pipeline::builder(&mq, &*fixture.name)
            .step("a", count)
            .retry(RetryPolicy::fixed(5, MOMENT))
            .last("b", async |_: Message<Vec<f64>>| anyhow::Ok(()))
            .start()
            .await
            .unwrap();
        for size in [0, 10_000, 1] {
            line.send(&size).await.unwrap();
        }
        let reasons = fixture.reasons("a", 2).await;
        for said in ["NaN", "bytes, but the broker's limit is"] {
            assert!(reasons.iter().any(|reason| reason.contains(said)), "{reasons:?}");
        }
        eventually("the third went on", SOON, async || line.counters().completed == 1).await;
        assert_eq!(ran.load(Ordering::SeqCst), 3);
        line.close().await.unwrap();
        mq.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn blocked_broker_holds_input_without_using_attempts() {
    let broker = Broker::memory();
    let memory = broker.memory.clone().unwrap();
    let mq = acemq::connect(&*broker.url)
        .confirm_timeout(Duration::from_secs(1))
        .blocked_timeout(Duration::from_secs(2))
        .await
        .unwrap();
    let seen = Seen::default();
    let attempts = {
        let seen = seen.clone();
        move |message: Message<String>| {
            seen.note(format!("attempt {}", message.attempt()));
            async move { anyhow::Ok(Some(message.into_payload())) }
        }
    };
    let start = || {
        Pipeline::builder(&mq, "line")
            .step("a", attempts.clone())
            .last("b", seen.last())
            .start()
            .into_future()
    };
    let line = start().await.unwrap();
    line.step("a").unwrap().close().await.unwrap();
    line.send(&"o-1".to_owned()).await.unwrap();
    line.close().await.unwrap();

    memory.block("low on memory");
    let line = start().await.unwrap();
    // Long enough for requeues to use up the delivery limit.
    tokio::time::sleep(60 * SOON).await;
    assert_eq!(seen.all(), ["attempt 1"]);
    memory.unblock();
    eventually("it arrived", 100 * SOON, async || line.counters().completed == 1).await;
    let seen = seen.all();
    let (last, before) = seen.split_last().unwrap();
    assert_eq!(last, "o-1.");
    assert!(before.iter().all(|attempt| attempt == "attempt 1"), "{before:?}");
    let stats = line.step("a").unwrap().stats().await.unwrap();
    assert_eq!((stats.completed, stats.failed), (1, 0));
    assert_eq!(memory.queue("line.a.dlq").unwrap().len(), 0);
    line.close().await.unwrap();
    mq.close().await.unwrap();
}
