//! Complete runs and their counters.

use std::{sync::Arc, time::Duration};

use acemq::{
    HandlerError, Message, RetryPolicy,
    pipeline::{Pipeline, PipelineCounters, StepStats},
};
use metrics_util::debugging::{DebugValue, DebuggingRecorder};
use testkit::eventually;
use tokio::sync::{Barrier, Semaphore};

use crate::{
    consumer::fixture::SOON,
    on_every_broker,
    pipeline::fixture::{Fixture, Seen},
    support::Broker,
};

fn counts(counters: PipelineCounters) -> (u64, u64, u64, u64) {
    let PipelineCounters { entered, completed, ended_early, in_flight, .. } = counters;
    (entered, completed, ended_early, in_flight)
}

fn stats(stats: StepStats) -> (u64, u64, u64, u64, u64) {
    let StepStats { waiting, in_flight, completed, ended_early, failed, .. } = stats;
    (waiting, in_flight, completed, ended_early, failed)
}

on_every_broker! {
    // promise: PL-1
    async fn each_step_has_own_queue_and_consumer(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c"]).await;
        let seen = Seen::default();
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", seen.step("a"))
            .step("b", seen.step("b"))
            .last("c", seen.last())
            .start()
            .await
            .unwrap();
        for (step, name) in line.steps().iter().zip(["a", "b", "c"]) {
            assert_eq!((step.name(), step.queue()), (name, &*fixture.queue(name)));
            let info = fixture.mq.inspect_queue(step.queue()).await.unwrap().unwrap();
            assert_eq!(info.consumers, 1, "{name}");
        }
        line.send(&"o-1".to_owned()).await.unwrap();
        seen.eventually(&["o-1a", "o-1ab", "o-1ab."]).await;

        // A stopped step builds a backlog, and the others continue.
        line.step("b").unwrap().close().await.unwrap();
        for order in ["o-2", "o-3"] {
            line.send(&order.to_owned()).await.unwrap();
        }
        eventually("they wait for the second step", SOON, async || {
            line.step("b").unwrap().stats().await.unwrap().waiting == 2
        })
        .await;
        assert_eq!(seen.all()[3..], ["o-2a", "o-3a"]);
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-3
    async fn step_returning_none_ends_run_early(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let seen = Seen::default();
        let decide = |message: Message<String>| async move {
            match message.payload().as_str() {
                "fails" => Err(HandlerError::from("no")),
                "ends" => Ok(None),
                _ => Ok(Some(message.into_payload())),
            }
        };
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", decide)
            .retry(RetryPolicy::none())
            .last("b", seen.last())
            .start()
            .await
            .unwrap();
        for order in ["ends", "fails", "o-1", "ends"] {
            line.send(&order.to_owned()).await.unwrap();
        }
        fixture.reasons("a", 1).await;
        eventually("all are done", SOON, async || counts(line.counters()) == (4, 1, 2, 0)).await;
        eventually("the first step knows", SOON, async || {
            stats(line.step("a").unwrap().stats().await.unwrap()) == (0, 0, 1, 2, 1)
        })
        .await;
        assert_eq!(stats(line.step("b").unwrap().stats().await.unwrap()), (0, 0, 1, 0, 0));
        assert_eq!(seen.all(), ["o-1."]);
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-4
    async fn none_at_end_of_route_completes_run(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c"]).await;
        let seen = Seen::default();
        let line = Pipeline::<String>::builder(&fixture.mq, &*fixture.name)
            .step("a", async |_: Message<String>| anyhow::Ok(None::<String>))
            .filter("b", async |_: Message<String>| anyhow::Ok(false))
            .last("c", seen.last())
            .start()
            .await
            .unwrap();
        for route in [vec!["a"], vec!["b"], vec!["c"]] {
            line.send(&"o-1".to_owned()).through(route).await.unwrap();
        }
        eventually("all are done", SOON, async || counts(line.counters()) == (3, 3, 0, 0)).await;
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-7
    async fn step_concurrency_is_respected(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let (here, most) = (Arc::new(Barrier::new(8)), Arc::new(Semaphore::new(1)));
        let together = {
            let here = Arc::clone(&here);
            move |message: Message<String>| {
                let here = Arc::clone(&here);
                async move {
                    here.wait().await;
                    anyhow::Ok(Some(message.into_payload()))
                }
            }
        };
        let alone = move |_: Message<String>| {
            let most = Arc::clone(&most);
            async move {
                let _alone = most.try_acquire().map_err(|_| acemq::fatal("not alone"))?;
                tokio::task::yield_now().await;
                anyhow::Ok(())
            }
        };
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", together)
            .concurrency(8)
            .last("b", alone)
            .start()
            .await
            .unwrap();
        for _ in 0..16 {
            line.send(&"o-1".to_owned()).await.unwrap();
        }
        eventually("all are done", SOON, async || counts(line.counters()) == (16, 16, 0, 0)).await;
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    // promise: PL-7
    async fn scaling_one_step_leaves_others_unchanged(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let here = Arc::new(Barrier::new(4));
        let together = {
            let here = Arc::clone(&here);
            move |message: Message<String>| {
                let here = Arc::clone(&here);
                async move {
                    here.wait().await;
                    anyhow::Ok(Some(message.into_payload()))
                }
            }
        };
        let seen = Seen::default();
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", together)
            .consumer(|consumer| consumer.prefetch(1))
            .last("b", seen.last())
            .start()
            .await
            .unwrap();
        let consumers = async |step: &str| {
            let info = fixture.mq.inspect_queue(&fixture.queue(step)).await.unwrap();
            info.unwrap().consumers
        };
        let step = line.step("a").unwrap();
        step.scale_to(2).await.unwrap();
        assert_eq!((consumers("a").await, consumers("b").await), (2, 1));
        for _ in 0..4 {
            line.send(&"o-1".to_owned()).await.unwrap();
        }
        eventually("two are in hand", SOON, async || step.stats().await.unwrap().in_flight == 2)
            .await;
        step.scale_to(4).await.unwrap();
        eventually("all are done", SOON, async || counts(line.counters()) == (4, 4, 0, 0)).await;
        assert_eq!((consumers("a").await, consumers("b").await), (4, 1));

        step.scale_to(1).await.unwrap();
        eventually("one is left", SOON, async || consumers("a").await == 1).await;
        assert_eq!((step.consumers().members(), consumers("b").await), (1, 1));
        // The counters include removed members.
        assert_eq!(stats(step.stats().await.unwrap()), (0, 0, 4, 0, 0));
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn single_handler_keeps_order_with_hops_in_flight(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c"]).await;
        let seen = Seen::default();
        let line = Pipeline::<String>::builder(&fixture.mq, &*fixture.name)
            .step("a", async |order: Message<String>| anyhow::Ok(Some(order.into_payload())))
            .filter("b", async |_: Message<String>| anyhow::Ok(true))
            .last("c", seen.last())
            .start()
            .await
            .unwrap();
        let orders: Vec<String> = (0..300).map(|n| n.to_string()).collect();
        for order in &orders {
            line.send(order).await.unwrap();
        }
        let expected: Vec<String> = orders.iter().map(|order| format!("{order}.")).collect();
        eventually("all arrived in order", SOON, async || seen.all() == expected).await;
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn close_forwards_in_flight_step_output(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let seen = Seen::default();
        let (begun, finish) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
        let slow = {
            let (begun, finish) = (Arc::clone(&begun), Arc::clone(&finish));
            move |message: Message<String>| {
                let (begun, finish) = (Arc::clone(&begun), Arc::clone(&finish));
                async move {
                    begun.add_permits(1);
                    finish.acquire().await?.forget();
                    anyhow::Ok(Some(message.into_payload()))
                }
            }
        };
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", slow)
            .last("b", seen.last())
            .start()
            .await
            .unwrap();
        for order in ["o-1", "o-2"] {
            line.send(&order.to_owned()).await.unwrap();
        }
        begun.acquire().await.unwrap().forget();
        let (closed, ()) = tokio::join!(line.close(), async { finish.add_permits(1) });
        closed.unwrap();
        // The first message was forwarded, and the second requeued.
        let (first, second) = (fixture.queue("a"), fixture.queue("b"));
        eventually("one went back", SOON, async || fixture.ready(&first).await == 1).await;
        eventually("one went on", SOON, async || {
            fixture.ready(&second).await + seen.all().len() as u64 == 1
        })
        .await;
        fixture.mq.close().await.unwrap();
    }

    async fn cancelled_pipeline_send_publishes_at_most_once(broker: Broker) {
        use std::{pin::pin, task::{Context, Waker}};
        let fixture = Fixture::new(&broker, &["a"]).await;
        let seen = Seen::default();
        let line =
            Pipeline::builder(&fixture.mq, &*fixture.name).last("a", seen.last()).start().await.unwrap();
        let order = "o-1".to_owned();
        for polls in 0..20 {
            let mut send = pin!(line.send(&order).id(format!("m-{polls}")).into_future());
            for _ in 0..polls {
                if send.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        let last = "last".to_owned();
        line.send(&last).await.unwrap();
        eventually("the last arrived", SOON, async || seen.all().contains(&"last.".into())).await;
        assert!(seen.all().len() <= 21, "{:?}", seen.all());
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}

// Single-threaded, so that the local recorder sees exactly this test's metrics.
#[tokio::test]
async fn run_metrics_have_pipeline_step_and_outcome() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker, &[]).await;
    let seen = Seen::default();
    let line = Pipeline::<String>::builder(&fixture.mq, &*fixture.name)
        .filter("a", async |order: Message<String>| anyhow::Ok(order.payload() != "ends"))
        .last("b", seen.last())
        .start()
        .await
        .unwrap();
    for order in ["ends", "o-1", "o-2"] {
        line.send(&order.to_owned()).await.unwrap();
    }
    eventually("all are done", SOON, async || counts(line.counters()) == (3, 2, 1, 0)).await;
    line.close().await.unwrap();

    let mut runs: Vec<(String, String, String, usize)> = Vec::new();
    for (key, _, _, value) in snapshotter.snapshot().into_vec() {
        let name = key.key().name();
        if !name.starts_with("acemq.pipeline") {
            continue;
        }
        let label = |wanted: &str| {
            let found = key.key().labels().find(|label| label.key() == wanted);
            found.map(|label| label.value().to_owned()).unwrap_or_default()
        };
        assert_eq!(label("pipeline"), fixture.name);
        let count = match value {
            DebugValue::Counter(count) => count as usize,
            DebugValue::Gauge(_) => 0,
            DebugValue::Histogram(values) => values.len(),
        };
        runs.push((name.to_owned(), label("step"), label("outcome"), count));
    }
    runs.sort();
    let run = |name: &str, step: &str, outcome: &str, count| {
        (format!("acemq.pipeline.run.{name}"), step.to_owned(), outcome.to_owned(), count)
    };
    assert_eq!(
        runs,
        [
            run("duration", "a", "ended_early", 1),
            run("duration", "b", "completed", 2),
            run("total", "a", "ended_early", 1),
            run("total", "b", "completed", 2),
        ]
    );
    fixture.mq.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn run_duration_covers_all_steps() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let broker = Broker::memory();
    let fixture = Fixture::new(&broker, &[]).await;
    let slow = |message: Message<String>| async move {
        tokio::time::sleep(Duration::from_secs(40)).await;
        anyhow::Ok(Some(message.into_payload()))
    };
    let seen = Seen::default();
    let line = Pipeline::builder(&fixture.mq, &*fixture.name)
        .step("a", slow)
        .step("b", slow)
        .last("c", seen.last())
        .start()
        .await
        .unwrap();
    line.send(&"o-1".to_owned()).await.unwrap();
    eventually("it is done", 3 * SOON, async || line.counters().completed == 1).await;
    let durations = snapshotter.snapshot().into_vec().into_iter().find_map(|(key, _, _, value)| {
        let is_it = key.key().name() == "acemq.pipeline.run.duration";
        match value {
            DebugValue::Histogram(values) if is_it => Some(values),
            _ => None,
        }
    });
    let seconds = durations.unwrap()[0].into_inner();
    assert!((80.0..81.0).contains(&seconds), "{seconds}");
    line.close().await.unwrap();
    fixture.mq.close().await.unwrap();
}
