//! Messages that only another release of the service can read.

use acemq::codec::RawBytes;

use super::*;

/// `Changed` as a newer release writes it.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Reshaped {
    Old(char, u32),
    New { number: u32 },
}

const REFUNDED: &str = "order.refunded";

async fn send_raw(mq: &Client, queue: &str, message_type: &str, body: &'static str) {
    let publisher = mq.publisher::<Vec<u8>>("", queue).codec(RawBytes::of_type("application/json"));
    publisher.send(&body.into()).message_type(message_type).ordering_key("a").await.unwrap();
}

fn old_release(mq: &Client, queue: &str, handled: &Log<Changed>) -> Subscribe<Log<Changed>> {
    mq.subscribe(queue, Router::with_state(Arc::clone(handled)).on(Changed::TYPE, record))
}

fn new_release(mq: &Client, queue: &str, handled: &Log<Changed>) -> Subscribe<Log<Changed>> {
    let apply = async |handled: Log<Changed>, event: Message<Reshaped>| {
        let event = event.map(|(Reshaped::Old(_, number) | Reshaped::New { number })| number);
        record(handled, event.map(|number| Changed('a', number))).await
    };
    let router = Router::with_state(Arc::clone(handled));
    mq.subscribe(queue, router.on(Changed::TYPE, apply).on(REFUNDED, apply))
}

/// The type and body of event 2, and what health has to say about it.
const CHANGES: [(&str, &str, &str); 2] = [
    (REFUNDED, r#"["a",2]"#, r#".ignore("order.refunded")"#),
    (Changed::TYPE, r#"{"number":2}"#, "expected tuple struct Changed"),
];

on_every_broker! {
    // promise: OR-10
    async fn ordered_key_waits_for_the_release_that_reads_it(broker: Broker) {
        // One process may run two routers on a queue only at different addresses.
        let proxy = match broker.memory {
            Some(_) => None,
            None => Some(testkit::Proxy::in_front_of(&broker.url).await),
        };
        let url = proxy.as_ref().map_or_else(|| broker.url.clone(), |it| it.url_for(&broker.url));
        for (message_type, body, reported) in CHANGES {
            let (queue, handled) = (queue_on(&broker), Log::default());
            let (old, new) = (broker.client().await, acemq::connect(&*url).await.unwrap());
            let active = old_release(&old, &queue, &handled).ordered().await.unwrap();
            let _standby = new_release(&new, &queue, &handled).ordered().await.unwrap();
            send_to(&new, &queue, Changed('a', 1)).await;
            send_raw(&new, &queue, message_type, body).await;
            send_to(&new, &queue, Changed('a', 3)).await;
            send_to(&new, &queue, Changed('b', 1)).await;
            let is_done = async || handled.lock().unwrap().contains(&Changed('b', 1));
            eventually("the other key is handled", SOON, is_done).await;
            eventually("it is held", SOON, async || !active.halted().is_empty()).await;
            let detail = degradation(&old).await.unwrap();
            assert!(detail.contains(message_type) && detail.contains(reported), "{detail}");

            old.close().await.unwrap();
            eventually("all are handled", SOON, async || handled.lock().unwrap().len() == 4).await;
            handled.lock().unwrap().retain(|event| event.0 == 'a');
            assert_eq!(*handled.lock().unwrap(), [1, 2, 3].map(|number| Changed('a', number)));
            assert_eq!(degradation(&new).await, None);
            new.close().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unordered_message_is_retried_until_the_new_release_runs() {
    for (message_type, body, reported) in CHANGES {
        let ((broker, mq), handled) = (client().await, Log::default());
        let old = old_release(&mq, "billing", &handled).await.unwrap();
        send_raw(&mq, "billing", message_type, body).await;
        for _ in 0..10 {
            sleep(SOON).await;
            let detail = degradation(&mq).await.unwrap();
            assert!(detail.contains(message_type) && detail.contains(reported), "{detail}");
        }
        old.close().await.unwrap();
        let _new = new_release(&mq, "billing", &handled).await.unwrap();
        sleep(HOUR).await;
        assert_eq!(*handled.lock().unwrap(), [Changed('a', 2)]);
        assert_eq!(broker.queue("billing.parked").unwrap().len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn unreadable_message_is_parked_after_its_last_attempt() {
    let policies: [fn(Subscribe<_>) -> Subscribe<_>; 2] =
        [|it| it, |it| it.ordered().on_failure(OnFailure::retry_in_place(10, SOON).then_skip())];
    for policy in policies {
        let (broker, mq) = client().await;
        let consumer = policy(old_release(&mq, "billing", &Log::default())).await.unwrap();
        send_raw(&mq, "billing", REFUNDED, "{}").await;
        sleep(HOUR).await;
        assert_eq!((consumer.counters().retried, consumer.counters().parked), (9, 1));
        assert_eq!(broker.queue("billing.parked").unwrap().len(), 1);
        assert_eq!(degradation(&mq).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn malformed_body_is_parked_at_once() {
    let ((_broker, mq), handled) = (client().await, Log::default());
    let consumer = old_release(&mq, "billing", &handled).ordered().await.unwrap();
    // The second has a wrong shape before its syntax error.
    for body in [r#"["a","#, r#"{"number":"#] {
        send_raw(&mq, "billing", Changed::TYPE, body).await;
    }
    send_to(&mq, "billing", Changed('a', 3)).await;
    sleep(SOON).await;
    assert_eq!((consumer.counters().retried, consumer.counters().parked), (0, 2));
    assert_eq!(*handled.lock().unwrap(), [Changed('a', 3)]);
}

#[tokio::test(start_paused = true)]
async fn ignore_releases_the_key_behind_a_removed_handler() {
    let ((broker, mq), handled) = (client().await, Log::default());
    let removed = old_release(&mq, "billing", &handled).ordered().await.unwrap();
    send_raw(&mq, "billing", REFUNDED, "{}").await;
    send_to(&mq, "billing", Changed('a', 3)).await;
    sleep(SOON).await;
    removed.close().await.unwrap();

    let router = Router::with_state(Arc::clone(&handled)).on_event(record).ignore(REFUNDED);
    let _consumer = mq.subscribe("billing", router).ordered().await.unwrap();
    broker.wait_until_idle(SOON).await.unwrap();
    assert_eq!(*handled.lock().unwrap(), [Changed('a', 3)]);
    assert_eq!(broker.queue("billing.parked").unwrap().len(), 0);
}
