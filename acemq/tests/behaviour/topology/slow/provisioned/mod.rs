//! Queues that someone else provisions.

mod site;
mod table;

use std::time::Duration;

use acemq::{
    Client, ConsumerBuilder, ErrorKind, Event, Exchange, HandlerError, Message, Queue, RetryPolicy,
    Topology,
    consume::{OnFailure, Router},
    idempotency::MemoryIdempotencyStore,
    pipeline::Pipeline,
    replay::PeekHazard,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use testkit::{BrokerOptions, BrokerVersion, Node, OwnBroker, eventually, logs, unique};

use self::site::{FAILED, FAILURES, Site};
use crate::consumer::fixture::SOON;

const FOREVER: OnFailure = OnFailure::retry_forever(Duration::from_secs(30));

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Changed(char, u32);

impl Event for Changed {
    const EXCHANGE: &str = "orders";
    const TYPE: &str = "order.changed";

    fn ordering_key(&self) -> Option<String> {
        Some(self.0.to_string())
    }
}

async fn accept(_: Message<Changed>) -> Result<(), HandlerError> {
    Ok(())
}

fn router() -> Router {
    Router::new().on_event(accept)
}

/// Imports the `wanted` ones of the exchanges and queues that a subscription of `queue` needs beside it.
async fn import_others(site: &Site, queue: &str, wanted: impl Fn(&str) -> bool) {
    let failures = json!({ "x-queue-type": "quorum", "x-delivery-limit": i32::MAX });
    let delay = json!({
        "x-queue-type": "quorum", "x-message-ttl": 120_000, "x-overflow": "reject-publish",
        "x-dead-letter-exchange": "acemq.retry", "x-dead-letter-routing-key": queue,
        "x-dead-letter-strategy": "at-least-once",
    });
    let queues = [(".dlq", failures.clone()), (".parked", failures), (".retry.quorum.2m", delay)];
    let mut queues =
        queues.map(|(suffix, arguments)| (format!("{queue}{suffix}"), arguments)).to_vec();
    queues.retain(|(name, _)| wanted(name));
    let mut exchanges =
        vec![("orders", "topic"), ("acemq.dlx", "direct"), ("acemq.retry", "direct")];
    exchanges.retain(|(name, _)| wanted(name));
    let event = Vec::from_iter(wanted("orders").then_some([queue, "orders", Changed::TYPE]));
    site.import(&queues, &exchanges, &event).await;
}

/// Starts one of each component that declares queues, and closes the client.
async fn start_everything(mq: Client) {
    let _plain = mq.subscribe("billing", router()).on_dead_letter(router()).await.unwrap();
    let _ordered = mq.subscribe("billing-ordered", router()).ordered().await.unwrap();
    let _partitioned = mq.subscribe("billing-parts", router()).partitions(2).await.unwrap();
    let partitions = mq.partitions("billing-own", 2).without_delivery_limit().await.unwrap();
    let _partitions = partitions.consumer().start(accept).await.unwrap();
    let _pipeline =
        Pipeline::builder(&mq, "billing-steps").last("charge", accept).start().await.unwrap();
    let _scheduler = mq.scheduler().await.unwrap();
    mq.close().await.unwrap();
}

// promise: PV-2
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn existing_objects_start_quietly_with_or_without_configure_permission() {
    let site = Site::create(BrokerVersion::V4, false).await;
    let (log, _guard) = logs::of_this_thread();
    start_everything(acemq::connect(site.host.url()).await.unwrap()).await;
    for (configure, refusals) in [(".*", 0), ("^$", 1), ("^billing", 1)] {
        site.grant([configure, ".*", ".*"]).await;
        let before = site.logged_errors().await.len();
        start_everything(site.service().await).await;
        let mut errors = site.logged_errors().await.split_off(before);
        // Partitions make sure that the one after their last does not exist.
        errors.retain(|line| !(line.contains("[warning]") && line.contains("billing-own.p2")));
        assert_eq!(errors.len(), refusals, "{configure}: {errors:#?}");
    }
    assert_eq!(log.lines_with(&["WARN"]), [""; 0]);
    site.remove().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn refusal_lists_every_missing_object() {
    let site = Site::create(BrokerVersion::V4, false).await;
    let mq = site.service().await;
    let subscribe = || mq.subscribe("billing", router()).on_dead_letter(router());
    let plain = subscribe().await.unwrap_err();
    assert_eq!(plain.kind(), ErrorKind::Refused);
    for name in ["billing", "billing.failures"] {
        for suffix in ["", ".dlq", ".parked", ".retry.quorum.2m"] {
            assert!(plain.to_string().contains(&format!("queue \"{name}{suffix}\"")), "{plain}");
        }
    }
    let partitioned = subscribe().partitions(2).await.unwrap_err().to_string();
    for name in ["orders", "acemq.dlx", "order.changed", "billing.partitions", "billing.p1.parked"]
    {
        assert!(partitioned.contains(&format!("{name:?}")), "{partitioned}");
    }

    site.declare_elsewhere("billing", &json!({})).await;
    let retrying = || mq.consumer("billing").retry(RetryPolicy::fixed(2, Duration::from_mins(1)));
    for (declares, kind) in [(true, ErrorKind::Refused), (false, ErrorKind::NotFound)] {
        let error = retrying().declare(declares).start(accept).await.unwrap_err();
        assert_eq!(error.kind(), kind);
        for part in ["billing.dlq", "billing.parked", "billing.retry.quorum.1m", "`reject_failures"]
        {
            assert!(error.to_string().contains(part), "{error}");
        }
    }
    site.remove().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn operators_dead_letters_take_one_refusal_and_keep_messages_without_id() {
    let site = Site::create(BrokerVersion::V4, false).await;
    site.grant(["^$", "^$", "^billing$"]).await;
    let topology = router().topology(Queue::new("billing")).queue(Queue::new(FAILED).classic());
    site.operator.declare(&topology.bind(FAILED, FAILURES, "").lenient()).await.unwrap();
    site.set_policy(json!({ "dead-letter-exchange": FAILURES })).await;
    let (mq, inbox) = (site.service().await, MemoryIdempotencyStore::new());
    let subscribe =
        || mq.subscribe("billing", router()).consumer(|it| it.idempotent(inbox.clone()));
    let refusal = subscribe().await.unwrap_err().to_string();
    for way_out in ["`declare(false)`", "`reject_failures(…)`", "`assume_dead_letter_policy()`"] {
        assert!(refusal.contains(way_out), "{refusal}");
    }

    let thrice = OnFailure::retry_in_place(3, Duration::from_secs(1)).then_skip();
    let rejecting = || subscribe().consumer(|it| it.declare(false).reject_failures(thrice));
    let unchecked = rejecting().await.unwrap_err();
    assert!(unchecked.to_string().contains("without an id"), "{unchecked}");
    let consumer = rejecting().consumer(ConsumerBuilder::assume_dead_letter_policy).await.unwrap();
    let lapin = lapin::Connection::connect(&site.host.url(), Default::default()).await.unwrap();
    let (channel, body) = (lapin.create_channel().await.unwrap(), br#"["a", 1]"#);
    let (exchange, key) = ("orders".into(), Changed::TYPE.into());
    channel
        .basic_publish(exchange, key, Default::default(), body, Default::default())
        .await
        .unwrap();
    site.operator.send(&Changed('a', 2)).await.unwrap();
    eventually("one is handled, and the other kept", SOON, async || {
        let failed = site.operator.inspect_queue(FAILED).await.unwrap().unwrap();
        (consumer.counters().acknowledged, failed.messages) == (1, 1)
    })
    .await;
    site.remove().await;
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn existing_queue_with_harmful_arguments_is_refused() {
    let site = Site::create(BrokerVersion::V4, false).await;
    site.operator.subscribe("billing", router()).await.unwrap().close().await.unwrap();
    let mq = site.service().await;
    let limited = mq.subscribe("billing", router()).queue(|queue| queue.max_length(5));
    assert_eq!(limited.await.unwrap_err().conflict().unwrap().argument, "x-max-length");

    let delay_queue = "billing.retry.quorum.2m";
    site.operator.delete_queue(delay_queue).await.unwrap();
    site.declare_elsewhere(delay_queue, &json!({ "x-message-ttl": 120_000 })).await;
    let error = mq.subscribe("billing", router()).await.unwrap_err();
    assert_eq!((error.kind(), error.queue()), (ErrorKind::Conflict, Some(delay_queue)));

    let delaying = Queue::new("billing-delaying").ordered().argument("x-delayed-retry-type", "all");
    site.operator.declare_queue(&delaying).await.unwrap();
    for mq in [&site.operator, &mq] {
        let error =
            mq.consumer("billing-delaying").ordered_by_key().start(accept).await.unwrap_err();
        assert!(error.to_string().contains("`x-delayed-retry-type`"), "{error}");
    }
    site.remove().await;
}

/// Neither RabbitMQ 3 nor a user at its connection limit gets a lookup.
// promise: OR-13
#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn unknown_facts_are_refused_until_stated() {
    for version in [BrokerVersion::V3, BrokerVersion::V4] {
        let site = Site::create(version, true).await;
        let long = format!("billing{}", "x".repeat(100));
        let names = [("billing", "3"), (&*long, &*format!("{long}.dlq"))].map(|(name, key)| {
            let queue =
                Queue::new(name).dead_letter_exchange("acemq.dlx").dead_letter_routing_key(key);
            (name, queue.single_active_consumer())
        });
        let mq = site.service().await;
        mq.health().await;
        site.host.ctl(&["set_vhost_limits", r#"{"max-connections": 4}"#]).await;
        for (name, queue) in &names {
            site.operator.declare_queue(queue).await.unwrap();
            let ordered = mq.consumer(*name).ordered_by_key().start(accept);
            ordered.await.unwrap().close().await.unwrap();
        }
        site.grant(["^$", ".*", ".*"]).await;
        // RabbitMQ remembers the permissions of a channel.
        mq.close().await.unwrap();
        let mq = site.service().await;
        let ordered = || mq.consumer("billing").ordered_by_key();
        let refusal = ordered().start(accept).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::Config, "{refusal}");
        for option in ["`assume_single_consumer()`", "`assume_dead_letter_policy()`"] {
            assert!(refusal.to_string().contains(option), "{refusal}");
        }
        let stated = ordered().assume_single_consumer().assume_dead_letter_policy();
        stated.start(accept).await.unwrap().close().await.unwrap();
        site.remove().await;
    }
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn real_type_counts_on_broker_with_relaxed_checks() {
    let config =
        "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration = true".to_owned();
    let options = BrokerOptions { version: BrokerVersion::V4, config, ..BrokerOptions::default() };
    let mq = acemq::connect(Node::shared(options).await.url()).await.unwrap();
    let name = unique("orders");
    mq.declare_queue(&Queue::new(&*name)).await.unwrap();
    let classic = Topology::from(Queue::new(&*name).classic());
    mq.declare(&classic).await.unwrap();
    assert_eq!(mq.validate(&classic).await.unwrap_err().kind(), ErrorKind::Conflict);
    let error = mq.consumer(&*name).reject_failures(FOREVER).start(accept).await.unwrap_err();
    assert!(error.to_string().contains("quorum queue has a delivery limit"), "{error}");
    mq.close().await.unwrap();
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn alarm_refuses_only_a_consumer_that_cannot_check_its_queue() {
    let options = BrokerOptions { version: BrokerVersion::V4, ..BrokerOptions::default() };
    let broker = OwnBroker::start_with(options).await;
    let owner = acemq::connect(broker.url()).await.unwrap();
    owner.subscribe("mail", router()).await.unwrap().close().await.unwrap();
    owner.subscribe("billing", router()).ordered().await.unwrap().close().await.unwrap();
    let user = broker.add_user().await;
    broker.ctl(&["set_permissions", &user, "^$", ".*", ".*"]).await;
    let alarm = "rabbit_alarm:set_alarm({{resource_limit, memory, node()}, []}).";
    broker.ctl(&["eval", alarm]).await;

    let url = broker.url().replace("guest:guest", &format!("{user}:secret"));
    let mq = acemq::connect(url).await.unwrap();
    let _unordered = mq.subscribe("mail", router()).await.unwrap();
    let ordered = || mq.subscribe("billing", router()).ordered();
    let stated = ordered().consumer(|it| it.assume_single_consumer().assume_dead_letter_policy());
    let _stated = stated.await.unwrap();
    let may_configure = acemq::connect(broker.url()).await.unwrap();
    let _checked = may_configure.consumer("billing").ordered_by_key().start(accept).await.unwrap();
    let error = ordered().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("alarm"), "{error}");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn peek_leaves_no_error_in_the_brokers_log() {
    let site = Site::create(BrokerVersion::V4, false).await;
    site.operator.subscribe("billing", router()).await.unwrap().close().await.unwrap();
    let mq = site.service().await;
    for queue in ["billing", "billing.dlq", "billing.retry.quorum.2m"] {
        site.operator.send_to_queue(queue, &1).await.unwrap();
        assert_eq!(mq.peek(queue).hazard().await.unwrap(), Some(PeekHazard::Quorum));
        assert_eq!(mq.peek(queue).allow_requeue().messages().await.unwrap().len(), 1);
    }
    let refusal = mq.peek("billing").messages().await.unwrap_err().to_string();
    assert!(refusal.contains("can change the order") && !refusal.contains("drops"), "{refusal}");
    assert_eq!(site.logged_errors().await, [""; 0]);
    site.remove().await;
}
