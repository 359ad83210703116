//! The ids of forwarded messages.

use std::{
    collections::HashSet,
    future::{Ready, ready},
};

use acemq::{
    ConsumerBuilder, Envelope, ErrorKind, HandlerError, Message,
    idempotency::{MemoryIdempotencyStore, SharedIdempotencyStore},
    itinerary::Itinerary,
    pipeline::Pipeline,
};
use testkit::eventually;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use crate::{
    consumer::fixture::SOON,
    on_every_broker,
    pipeline::fixture::{Fixture, Seen, idempotent},
    support::Broker,
};

/// A handler that reports its message's envelope and returns `output`.
fn noting<O: Copy>(
    sender: &UnboundedSender<Envelope>,
    output: O,
) -> impl Fn(Message<u8>) -> Ready<Result<O, HandlerError>> + use<O> {
    let sender = sender.clone();
    move |message| {
        sender.send(message.envelope().clone()).unwrap();
        ready(Ok(output))
    }
}

/// The envelopes that the steps see of one message that goes through a, b, a and c, first on a
/// declared route and then on an itinerary.
async fn envelopes(broker: &Broker, is_shared: bool) -> [Vec<Envelope>; 2] {
    let fixture = Fixture::new(broker, &["a", "b", "c"]).await;
    let (sender, mut seen) = unbounded_channel();
    let builder = Pipeline::<u8>::builder(&fixture.mq, &*fixture.name);
    let builder = if is_shared { builder.shared_with_family() } else { builder };
    let line = builder
        .step("a", noting(&sender, Some(1_u8)))
        .filter("b", noting(&sender, true))
        .last("c", noting(&sender, ()))
        .start()
        .await
        .unwrap();
    let steps = ["a", "b", "a", "c"];
    let slip =
        steps.iter().fold(Itinerary::empty(), |slip, step| slip.then(&*fixture.name, *step, ""));
    let mut runs = [Vec::new(), Vec::new()];
    for (run, send) in
        runs.iter_mut().zip([line.send(&1).through(steps), line.send(&1).along(slip)])
    {
        send.id("m-1").correlation_id("checkout-7").await.unwrap();
        for _ in steps {
            run.push(tokio::time::timeout(SOON, seen.recv()).await.unwrap().unwrap());
        }
        for hop in run.windows(2) {
            assert_eq!(hop[1].causation_id(), Some(hop[0].id()));
            assert_eq!(hop[1].correlation_id(), "checkout-7");
            assert_eq!(hop[1].first_seen(), hop[0].first_seen());
        }
    }
    fixture.mq.close().await.unwrap();
    runs
}

on_every_broker! {
    async fn hop_keeps_message_id_by_default(broker: Broker) {
        for run in envelopes(&broker, false).await {
            assert!(run.iter().all(|envelope| envelope.id() == "m-1"), "{run:?}");
        }
    }

    async fn derived_hop_ids_differ_at_every_hop(broker: Broker) {
        for run in envelopes(&broker, true).await {
            assert_eq!(run.iter().map(Envelope::id).collect::<HashSet<_>>().len(), 4, "{run:?}");
        }
    }

    // promise: PL-15
    async fn steps_sharing_bare_keys_drop_repeated_hop(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a", "b", "c", "d"]).await;
        let seen = Seen::default();
        let store = SharedIdempotencyStore::new(MemoryIdempotencyStore::new());
        let line = Pipeline::builder(&fixture.mq, &*fixture.name)
            .shared_with_family()
            .step("a", seen.step("a"))
            .step("b", seen.step("b"))
            .consumer(idempotent(store.clone()))
            .consumer(ConsumerBuilder::key_shared_with_family)
            .step("c", seen.step("c"))
            .consumer(idempotent(store.clone()))
            .consumer(ConsumerBuilder::key_shared_with_family)
            .last("d", seen.last())
            .consumer(idempotent(store.clone()))
            .consumer(ConsumerBuilder::key_shared_with_family)
            .start()
            .await
            .unwrap();
        line.send(&"1".to_owned()).id("m-1").await.unwrap();
        seen.eventually(&["1a", "1ab", "1abc", "1abc."]).await;

        // The first step reruns, as after a crash, and produces a different body.
        line.send(&"2".to_owned()).id("m-1").await.unwrap();
        let b = line.step("b").unwrap().consumers();
        eventually("the hop is a duplicate", SOON, async || b.counters().duplicates == 1).await;
        assert_eq!(seen.all(), ["1a", "1ab", "1abc", "1abc.", "2a"]);
        fixture.mq.close().await.unwrap();
    }

    async fn joined_step_shared_with_family_derives_hop_ids(broker: Broker) {
        let fixture = Fixture::new(&broker, &["a"]).await;
        let next = broker.name("next");
        for queue in [&fixture.queue("a"), &next] {
            fixture.mq.declare_queue(&acemq::Queue::new(queue)).await.unwrap();
        }
        let joined = Pipeline::builder(&fixture.mq, &*fixture.name).shared_with_family();
        let _step = joined.step("a", Seen::default().step("a")).join().await.unwrap();
        let slip = Itinerary::empty().then("", fixture.queue("a"), "").then("", &*next, "");
        let send = fixture.mq.send_to_queue(&fixture.queue("a"), "1").id("m-1");
        send.header(Itinerary::HEADER, slip.to_header()).await.unwrap();
        eventually("it is forwarded", SOON, async || fixture.ready(&next).await == 1).await;
        let hop = crate::support::wire::take_one(&broker, &next).await;
        let id = &hop.properties["message-id"];
        assert!(id != "m-1" && hop.headers["x-acemq-id"].contains(id), "{hop:?}");
        assert!(hop.headers["x-acemq-causation"].contains("m-1"), "{hop:?}");
        fixture.mq.close().await.unwrap();
    }
}

// promise: PL-15
#[tokio::test(start_paused = true)]
async fn steps_with_bare_keys_in_one_inbox_all_run() {
    let fixture = Fixture::new(&Broker::memory(), &["a", "b", "c"]).await;
    let (seen, inbox) = (Seen::default(), MemoryIdempotencyStore::new());
    let bare = || {
        let inbox = inbox.clone();
        move |consumer: ConsumerBuilder<()>| consumer.idempotent(inbox).key_shared_with_family()
    };
    let line = Pipeline::builder(&fixture.mq, &*fixture.name)
        .step("a", seen.step("a"))
        .consumer(bare())
        .step("b", seen.step("b"))
        .consumer(bare())
        .last("c", seen.last())
        .consumer(bare());
    let line = line.start().await.unwrap();
    line.send(&"1".to_owned()).await.unwrap();
    seen.eventually(&["1a", "1ab", "1ab."]).await;
}

#[tokio::test(start_paused = true)]
async fn steps_with_one_idempotency_key_run_at_every_visit_or_do_not_start() {
    let fixture = Fixture::new(&Broker::memory(), &["a", "b"]).await;
    let (seen, inbox) = (Seen::default(), MemoryIdempotencyStore::new());
    let start = |is_bare: bool| {
        let inbox = inbox.clone();
        let keyed = move |consumer: ConsumerBuilder<()>| {
            let consumer = consumer.idempotent(inbox).idempotency_key(|_| "order-1");
            if is_bare { consumer.key_shared_with_family() } else { consumer }
        };
        let steps = Pipeline::builder(&fixture.mq, &*fixture.name).step("a", seen.step("a"));
        steps.consumer(keyed.clone()).last("b", seen.last()).consumer(keyed).start()
    };
    let error = start(true).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config);
    assert!(error.to_string().contains("`key_shared_with_family`"), "{error}");

    let line = start(false).await.unwrap();
    line.send(&"1".to_owned()).through(["a", "a", "b"]).await.unwrap();
    seen.eventually(&["1a", "1aa", "1aa."]).await;
}
