//! A message that waits for its retry, in `acemq trace` and in the console's search.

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
