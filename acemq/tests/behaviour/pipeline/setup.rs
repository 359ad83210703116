//! Building and declaring.

use acemq::{ErrorKind, Exchange, HandlerError, Message, Queue, RetryPolicy, pipeline::Pipeline};

use crate::{
    on_every_broker,
    pipeline::fixture::{Fixture, Seen},
    support::Broker,
};

async fn nothing(_: Message<String>) -> Result<(), HandlerError> {
    Ok(())
}

// promise: PL-5
#[tokio::test]
async fn invalid_step_name_is_rejected_before_declare() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let names = [
        "", "a,b", "a b", " a", "a_b", "-a", ".a", "a/b", "a#", "a*", "ä", "a\n", "a\0", "a\"",
        "１",
    ];
    for name in names {
        let starts: [acemq::Result<()>; 4] = [
            Pipeline::builder(&mq, "line").last(name, nothing).start().await.map(drop),
            Pipeline::builder(&mq, "line")
                .step(name, Seen::default().step(""))
                .last("b", nothing)
                .start()
                .await
                .map(drop),
            Pipeline::builder(&mq, "line")
                .step(name, Seen::default().step(""))
                .join()
                .await
                .map(drop),
            Pipeline::builder(&mq, "line").last(name, nothing).join().await.map(drop),
        ];
        for refused in starts {
            let error = refused.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config, "{name:?}");
            let text = format!(
                "cannot build the pipeline \"line\": \"{}\" is not a valid step name",
                name.escape_debug()
            );
            assert!(error.to_string().starts_with(&text), "{error}");
        }
    }
    assert!(!mq.exchange_exists("line").await.unwrap());
    for name in ["a", "9", "A-1.b", "a..b", "a-"] {
        Pipeline::builder(&mq, "line")
            .last(name, nothing)
            .start()
            .await
            .unwrap()
            .close()
            .await
            .unwrap();
    }
    mq.close().await.unwrap();
}

#[tokio::test]
async fn invalid_pipeline_fails_to_start() {
    let broker = Broker::memory();
    let mq = broker.client().await;
    let twice = Pipeline::builder(&mq, "line")
        .step("a", Seen::default().step(""))
        .last("a", nothing)
        .start();
    let error = twice.await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("two steps are named \"a\""), "{error}");
    let error = Pipeline::builder(&mq, "").last("a", nothing).start().await.unwrap_err();
    assert!(error.to_string().contains("the name is empty"), "{error}");

    for builder in [
        Pipeline::builder(&mq, "line").last("a", nothing).concurrency(0),
        Pipeline::builder(&mq, "line").last("a", nothing).consumer(|consumer| consumer.prefetch(0)),
        Pipeline::builder(&mq, "line")
            .last("a", nothing)
            .retry(RetryPolicy::fixed(2, std::time::Duration::MAX)),
    ] {
        assert_eq!(builder.start().await.unwrap_err().kind(), ErrorKind::Config);
    }
    mq.close().await.unwrap();
}

// promise: PL-6
#[tokio::test]
async fn step_descriptions_are_logged() {
    let (log, _guard) = testkit::logs::of_this_thread();
    let broker = Broker::memory();
    let mq = broker.client().await;
    let seen = Seen::default();
    let line = Pipeline::builder(&mq, "fulfilment")
        .step("validate", seen.step("v"))
        .step("reserve", seen.step("r"))
        .described_as("hold stock for 15 minutes so payment cannot oversell")
        .last("dispatch", seen.last())
        .start()
        .await
        .unwrap();
    let lines = log.lines_with(&["pipeline fulfilment declared with 3 steps"]);
    let [said] = &*lines else { panic!("{lines:?}") };
    assert!(
        said.ends_with(
            "pipeline fulfilment declared with 3 steps: validate | reserve (hold stock for 15 \
             minutes so payment cannot oversell) | dispatch"
        ),
        "{said}"
    );
    assert!(said.contains("INFO"), "{said}");

    let reserve = line.step("reserve").unwrap();
    assert_eq!(reserve.queue(), "fulfilment.reserve");
    assert_eq!(reserve.description(), Some("hold stock for 15 minutes so payment cannot oversell"));
    assert_eq!(line.step("dispatch").unwrap().description(), None);
    assert!(format!("{reserve:?}").contains("reserve (hold stock"), "{reserve:?}");
    line.send(&"o-1".to_owned()).await.unwrap();
    seen.eventually(&["o-1v", "o-1vr", "o-1vr."]).await;

    let error = line.step("nobody").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert!(error.to_string().ends_with("the steps are validate, reserve, dispatch"), "{error}");
    line.close().await.unwrap();
    mq.close().await.unwrap();
}

on_every_broker! {
    async fn foreign_step_queues_are_reused(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        for step in ["a", "b"] {
            fixture.mq.declare_queue(&Queue::new(fixture.queue(step))).await.unwrap();
        }
        let seen = Seen::default();
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", seen.step("a"))
            .last("b", seen.last())
            .start()
            .await
            .unwrap();
        line.send(&"o-1".to_owned()).await.unwrap();
        seen.eventually(&["o-1a", "o-1a."]).await;
        line.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn shared_step_queues_match_other_libraries(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        let line = || Pipeline::<String>::builder(&fixture.mq, &*fixture.name).shared_with_family();
        let running = line().last("a", nothing).start().await.unwrap();
        // The same declaration as in Java.
        fixture.mq.declare_queue(&Queue::new(fixture.queue("a"))).await.unwrap();
        fixture.mq.declare(&Exchange::direct(&*fixture.name).into()).await.unwrap();
        running.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }

    async fn step_queue_conflict_leaves_no_consumer(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        fixture.mq.declare_queue(&Queue::new(fixture.queue("b")).classic()).await.unwrap();
        let start = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", Seen::default().step("a"))
            .last("b", nothing)
            .start();
        let error = start.await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Conflict);
        assert_eq!(fixture.mq.inspect_queue(&fixture.queue("a")).await.unwrap().unwrap().consumers, 0);
        fixture.mq.close().await.unwrap();
    }

    async fn failed_step_start_stops_started_steps(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let start = Pipeline::builder(&fixture.mq, &*fixture.name)
            .step("a", Seen::default().step("a"))
            .last("b", nothing)
            .retry(RetryPolicy::none())
            // Nobody declares its queue, which shows only when its consumer starts.
            .consumer(|consumer| consumer.declare(false))
            .start();
        assert_eq!(start.await.unwrap_err().kind(), ErrorKind::NotFound);
        testkit::eventually("nobody consumes", crate::consumer::fixture::SOON, async || {
            fixture.mq.inspect_queue(&fixture.queue("a")).await.unwrap().unwrap().consumers == 0
        })
        .await;
        fixture.mq.close().await.unwrap();
    }

    async fn cancelled_pipeline_start_leaves_no_consumer(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b"]).await;
        let start = || {
            let line = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", Seen::default().step("a"));
            line.last("b", nothing).start()
        };
        // Times a full start, in order to cancel others partway.
        let begun = std::time::Instant::now();
        drop(start().await.unwrap());
        let all = begun.elapsed();
        for part in 1..10 {
            let _ = tokio::time::timeout(all * part / 10, start()).await;
        }
        testkit::eventually("nobody consumes", crate::consumer::fixture::SOON, async || {
            let mut consumers = 0;
            for step in ["a", "b"] {
                let queue = fixture.mq.inspect_queue(&fixture.queue(step)).await.unwrap();
                consumers += queue.unwrap().consumers;
            }
            consumers == 0
        })
        .await;
        fixture.mq.close().await.unwrap();
    }

    async fn pipeline_with_declare_false_declares_nothing(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        let line = || {
            let line = Pipeline::builder(&fixture.mq, &*fixture.name).last("a", nothing);
            line.retry(RetryPolicy::none()).consumer(|consumer| consumer.declare(false))
        };
        let error = line().start().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
        fixture.mq.declare_queue(&Queue::new(fixture.queue("a"))).await.unwrap();
        let running = line().start().await.unwrap();
        assert!(!fixture.mq.exchange_exists(&fixture.name).await.unwrap());
        let dead_letters = format!("{}.dlq", fixture.queue("a"));
        assert_eq!(fixture.mq.inspect_queue(&dead_letters).await.unwrap(), None);
        running.close().await.unwrap();
        fixture.mq.close().await.unwrap();
    }
}
