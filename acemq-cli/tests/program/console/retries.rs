//! A message that waits for its retry, in `acemq trace` and in the console.

use std::time::Duration;

use acemq::{HandlerError, Message, RetryPolicy, consume::Router};
use testkit::{BrokerVersion, VirtualHost, eventually};

use super::{
    PATIENCE,
    running::{Console, command},
    trace::Story,
};
use crate::support::{Run as _, acemq};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs RabbitMQ"]
async fn waiting_message_shows_its_error_and_due_time() {
    let host = VirtualHost::create(BrokerVersion::V4).await;
    let (url, management) = (host.url(), host.management_url());
    let mq = acemq::connect(&*url).await.unwrap();
    let fail = async |_: Message<u32>| Err::<(), _>(HandlerError::from("the endpoint is down"));
    let hooks = mq.subscribe("hooks", Router::new().on("hook", fail));
    let _hooks = hooks.retry(RetryPolicy::fixed(3, Duration::from_secs(3_600))).await.unwrap();
    mq.send_to_queue("hooks", &4711).message_type("hook").id("d-1").await.unwrap();
    eventually("it waits", PATIENCE, async || {
        mq.inspect_queue("hooks.retry.quorum.1h").await.unwrap().unwrap().messages == 1
    })
    .await;

    let mut trace = acemq(["trace", "4711", "--json"]);
    trace.env("ACEMQ_URL", &url).env("ACEMQ_MANAGEMENT_URL", &management);
    let story = Story::of(&trace.ended());
    assert_eq!(story.outline(), "hook: hooks retrying");
    let headline = "message d-1 of type hook is retrying in queue hooks: due in 5";
    assert!(story.headline().starts_with(headline), "{}", story.headline());
    assert!(story.headline().ends_with("; the endpoint is down"));
    story.assert_says("due_at");
    story.assert_says("acemq retries now hooks --id d-1");

    for (flags, shown) in [
        (&[][..], "; the endpoint is down"),
        (&["--read-only"], "A read-only console does not read quorum queues"),
    ] {
        let mut command = command(&[&["--management", &management], flags].concat());
        let console = Console::start(command.env("ACEMQ_URL", &url)).await;
        let page = console.until("/search?search=4711", shown).await.body;
        assert_eq!(
            page.contains("attempt 2 waits in hooks.retry.quorum.1h until"),
            flags.is_empty()
        );
    }
}

mod slow {
    use acemq::management::Management;
    use testkit::{BrokerOptions, OwnBroker};

    use super::*;

    /// RabbitMQ's issue 16652, in which a node stops returning the messages of its quorum delay queues.
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "slow; needs RabbitMQ"]
    async fn unreturned_retries_are_reported_until_the_node_restarts() {
        let mut broker = OwnBroker::start_with(BrokerOptions {
            version: BrokerVersion::V4,
            plugins: vec!["rabbitmq_management"],
            ..BrokerOptions::default()
        })
        .await;
        let (url, management) = (broker.url(), broker.management_url());
        let mq = acemq::connect(&*url).await.unwrap();
        let fail_once = async |hook: Message<u32>| match hook.attempt() {
            1 => Err(HandlerError::from("the endpoint is down")),
            _ => Ok(()),
        };
        let second = Duration::from_secs(1);
        let policy = RetryPolicy::fixed(2, second).wait_in_broker_from(second);
        let hooks = mq.subscribe("hooks", Router::new().on("hooks", fail_once));
        let hooks = hooks.retry(policy).await.unwrap();
        broker.ctl(&["eval", "supervisor:terminate_child(rabbit_sup, rabbit_fifo_dlx_sup)."]).await;
        mq.publisher::<u32>("", "hooks").send_all(&Vec::from_iter(0..30)).await.unwrap();

        let run = |line: &str| {
            let mut command = acemq([]);
            command.args(line.split(' ')).args(["--management", &management]);
            command.env("ACEMQ_URL", &url).ended()
        };
        let said =
            "hooks.retry.quorum.1s holds 30 due messages that the broker has not returned to hooks";
        let console =
            Console::start(command(&["--management", &management]).env("ACEMQ_URL", &url)).await;
        console.until("/", "restart the broker").await;
        console.until("/", said).await;
        let doctor = run("doctor --json");
        let is_reported =
            |it: &serde_json::Value| it["status"] == "problem" && it["message"] == said;
        assert!(doctor.code == Some(1) && doctor.objects().iter().any(is_reported), "{doctor:?}");
        for line in ["retries list hooks", "retries now hooks", "retries discard hooks --yes"] {
            let ended = run(line);
            assert!(ended.code == Some(1) && ended.stderr.contains(said), "{ended:?}");
            assert!(!(ended.text() + &ended.stderr).contains("no retries to list"));
        }
        drop(console);

        broker.restart().await;
        eventually("all return", PATIENCE, async || hooks.counters().acknowledged >= 30).await;
        let api = Management::at(&management).build().unwrap();
        eventually("the broker counts none", PATIENCE, async || {
            api.queue_totals().await.unwrap().iter().all(|queue| queue.messages == Some(0))
        })
        .await;
        run("retries list hooks").done();
    }
}
