use std::{assert_matches, sync::Arc, time::Duration};

use super::{conformance, fixture::*};
use crate::{
    envelope::{HeaderValue, Headers},
    transport::{Delivery, ExchangeType},
};

conformance!(
    dead_letter_to_missing_exchange_is_dropped,
    dead_letter_routes_through_its_exchange,
    dead_letter_has_x_death_headers,
    dead_letter_cycle_without_reject_is_dropped,
    dead_letter_cycle_with_reject_continues,
    x_death_lists_each_expiry_queue,
    dead_letter_drops_expiration_property,
    dead_letter_with_original_key_follows_cc,
);

/// A queue that dead-letters to another through the default exchange.
async fn dying<const N: usize>(
    fixture: &Fixture,
    target: &str,
    arguments: [(&str, HeaderValue); N],
) -> String {
    let name = fixture.queue_name();
    let queue = with_arguments(queue(&name), arguments);
    let queue = with_arguments(
        queue,
        [("x-dead-letter-exchange", "".into()), ("x-dead-letter-routing-key", target.into())],
    );
    fixture.link.declare_queue(&queue).await.unwrap();
    name
}

fn deaths(letter: &Delivery) -> Vec<&Headers> {
    let Some(HeaderValue::List(deaths)) = letter.properties.headers.get("x-death") else {
        panic!("no x-death: {letter:?}");
    };
    deaths
        .iter()
        .map(|death| match death {
            HeaderValue::Table(death) => death,
            other => panic!("not a table: {other:?}"),
        })
        .collect()
}

fn text<'a>(table: &'a Headers, name: &str) -> &'a str {
    table.get(name).and_then(HeaderValue::as_str).unwrap_or_else(|| panic!("{name}: {table:?}"))
}

async fn dead_letter_routes_through_its_exchange(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Direct).await;
    let by_key = fixture.queue().await;
    let renamed = fixture.queue().await;
    let as_it_was =
        fixture.queue_with([("x-dead-letter-exchange", exchange.as_str().into())]).await;
    let with_key = fixture
        .queue_with([
            ("x-dead-letter-exchange", exchange.as_str().into()),
            ("x-dead-letter-routing-key", "renamed".into()),
        ])
        .await;
    fixture.bind(&by_key, &exchange, &as_it_was).await;
    fixture.bind(&renamed, &exchange, "renamed").await;

    for (from, to, key) in
        [(&as_it_was, &by_key, as_it_was.as_str()), (&with_key, &renamed, "renamed")]
    {
        fixture.send(from, "rejected").await;
        fixture.reject_one(from).await;
        fixture.publish(with_expiration(message("", from, "expired"), "50")).await.unwrap();
        fixture.until_ready(to, 2).await;
        let letters = fixture.drain(to).await;
        assert_eq!(bodies(&letters), ["rejected", "expired"]);
        for letter in letters {
            assert_eq!((letter.exchange.as_str(), letter.routing_key.as_str()), (&*exchange, key));
            assert!(!letter.redelivered);
        }
        assert_eq!(fixture.ready(from).await, 0);
    }
}

async fn dead_letter_has_x_death_headers(fixture: Arc<Fixture>) {
    let target = fixture.queue().await;
    let queue = dying(&fixture, &target, []).await;
    let exchange = fixture.exchange(ExchangeType::Topic).await;
    fixture.bind(&queue, &exchange, "order.*").await;
    let sent = with_header(message(&exchange, "order.placed", "body"), "x-tenant", "acme");
    let id = sent.properties.message_id.clone();
    fixture.publish(sent.clone()).await.unwrap();
    fixture.reject_one(&queue).await;
    fixture.publish(with_expiration(sent, "50")).await.unwrap();
    fixture.until_ready(&target, 2).await;

    let letters = fixture.drain(&target).await;
    for (letter, reason) in letters.iter().zip(["rejected", "expired"]) {
        let headers = &letter.properties.headers;
        assert_eq!(text(headers, "x-first-death-queue"), queue);
        assert_eq!(text(headers, "x-first-death-reason"), reason);
        assert_eq!(text(headers, "x-first-death-exchange"), exchange);
        assert_eq!(text(headers, "x-tenant"), "acme");
        assert_eq!(letter.properties.message_id, id);

        let deaths = deaths(letter);
        assert_eq!(deaths.len(), 1);
        assert_eq!(text(deaths[0], "queue"), queue);
        assert_eq!(text(deaths[0], "reason"), reason);
        assert_eq!(text(deaths[0], "exchange"), exchange);
        assert_eq!(deaths[0].get("count"), Some(&HeaderValue::I64(1)));
        assert_eq!(deaths[0].get("routing-keys"), Some(&vec!["order.placed".into()].into()));
        assert_matches!(deaths[0].get("time"), Some(HeaderValue::Timestamp(_)));
    }
}

async fn dead_letter_drops_expiration_property(fixture: Arc<Fixture>) {
    let target = fixture.queue().await;
    let queue = dying(&fixture, &target, []).await;
    fixture.publish(with_expiration(message("", &queue, ""), "100")).await.unwrap();
    fixture.until_ready(&target, 1).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let letter = fixture.drain(&target).await.remove(0);
    assert_eq!(letter.properties.expiration, None);
    assert_eq!(text(deaths(&letter)[0], "original-expiration"), "100");
}

async fn dead_letter_to_missing_exchange_is_dropped(fixture: Arc<Fixture>) {
    let missing = testkit::unique("missing");
    let queue = fixture.queue_with([("x-dead-letter-exchange", missing.into())]).await;
    fixture.send(&queue, "").await;
    fixture.reject_one(&queue).await;
    fixture.until_ready(&queue, 0).await;
}

async fn dead_letter_cycle_without_reject_is_dropped(fixture: Arc<Fixture>) {
    // Each queue expires messages into the other, which would loop forever.
    let one = fixture.queue_name();
    let two = fixture.queue_name();
    for (queue_name, target) in [(&one, &two), (&two, &one)] {
        let waiting = with_arguments(
            queue(queue_name),
            [
                ("x-message-ttl", 100.into()),
                ("x-dead-letter-exchange", "".into()),
                ("x-dead-letter-routing-key", target.as_str().into()),
            ],
        );
        fixture.link.declare_queue(&waiting).await.unwrap();
    }
    fixture.send(&one, "").await;
    testkit::eventually("both queues stay empty", DEADLINE, async || {
        // A round takes 200 ms.
        for _ in 0..4 {
            if fixture.ready(&one).await + fixture.ready(&two).await > 0 {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
        true
    })
    .await;
}

async fn dead_letter_cycle_with_reject_continues(fixture: Arc<Fixture>) {
    // A broker-side retry loop: reject, wait in a delay queue, redeliver.
    let waiting = fixture.queue_name();
    let work = dying(&fixture, &waiting, []).await;
    let delay_queue = with_arguments(
        queue(&waiting),
        [
            ("x-message-ttl", 50.into()),
            ("x-dead-letter-exchange", "".into()),
            ("x-dead-letter-routing-key", work.as_str().into()),
        ],
    );
    fixture.link.declare_queue(&delay_queue).await.unwrap();
    fixture.send(&work, "stubborn").await;
    let mut channel = fixture.consume(&work, 1).await;
    for round in 0..4 {
        let delivery = delivery(&mut channel).await;
        assert_eq!(delivery.body, "stubborn");
        if round > 0 {
            let deaths = deaths(&delivery);
            let shown: Vec<_> = deaths
                .iter()
                .map(|death| (text(death, "queue"), text(death, "reason"), death.get("count")))
                .collect();
            let count = HeaderValue::I64(round);
            let expected = [
                (waiting.as_str(), "expired", Some(&count)),
                (work.as_str(), "rejected", Some(&count)),
            ];
            assert_eq!(shown, expected, "round {round}");
            assert_eq!(text(&delivery.properties.headers, "x-first-death-queue"), work);
        }
        channel.settler().nack(delivery.tag, false);
    }
    channel.close().await.unwrap();
}

async fn x_death_lists_each_expiry_queue(fixture: Arc<Fixture>) {
    let last = fixture.queue().await;
    let second = dying(&fixture, &last, [("x-message-ttl", 50.into())]).await;
    let first = dying(&fixture, &second, [("x-message-ttl", 50.into())]).await;
    fixture.send(&first, "").await;
    fixture.until_ready(&last, 1).await;
    let letter = fixture.drain(&last).await.remove(0);
    let queues: Vec<&str> = deaths(&letter).iter().map(|death| text(death, "queue")).collect();
    assert_eq!(queues, [second.as_str(), first.as_str()]);
    assert_eq!(text(&letter.properties.headers, "x-first-death-queue"), first);
}

async fn dead_letter_with_original_key_follows_cc(fixture: Arc<Fixture>) {
    let exchange = fixture.exchange(ExchangeType::Direct).await;
    let queue = fixture.queue_with([("x-dead-letter-exchange", exchange.as_str().into())]).await;
    let by_key = fixture.queue().await;
    let by_copy = fixture.queue().await;
    fixture.bind(&by_key, &exchange, &queue).await;
    fixture.bind(&by_copy, &exchange, "copy").await;
    let copied = with_header(message("", &queue, "letter"), "CC", vec!["copy".into()]);
    fixture.publish(copied).await.unwrap();
    fixture.reject_one(&queue).await;
    fixture.until_ready(&by_key, 1).await;
    fixture.until_ready(&by_copy, 1).await;
    let letter = fixture.drain(&by_copy).await.remove(0);
    assert_eq!(letter.routing_key, queue);
    assert_eq!(letter.properties.headers.get("CC"), Some(&vec!["copy".into()].into()));
}
