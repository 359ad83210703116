//! Peeking leaves a queue unchanged.

use acemq::{
    ErrorKind, HandlerError, Message, Queue,
    codec::RawBytes,
    replay::{BodyView, PeekHazard, ReasonCount},
};
use bytes::Bytes;

use super::{fill, number, numbers, with_dead_letters};
use crate::{
    consumer::fixture::{Fixture, SOON},
    on_every_broker,
};

on_every_broker! {
    async fn peek_lists_in_order_and_keeps_messages(broker: Broker) {
        let fixture = with_dead_letters(&broker, 150).await;
        for looks_before in [false, true] {
            let listed = fixture.mq.peek(fixture.dead_letters()).messages().await.unwrap();
            assert_eq!(listed.len(), 100, "the default");
            for (at, message) in (0..).zip(&listed) {
                assert_eq!(number(message.body()), at);
                assert_eq!(message.position(), u64::from(at) + 1);
                assert_eq!(message.queue(), fixture.dead_letters());
                assert_eq!(message.redelivered(), looks_before);
            }
            fixture.eventually_ready(&fixture.dead_letters(), 150).await;
        }
        let all = fixture.mq.peek(fixture.dead_letters()).limit(1_000).messages().await.unwrap();
        let redelivered = all.iter().filter(|message| message.redelivered()).count();
        assert_eq!((all.len(), redelivered), (150, 100), "more was touched than was looked at");
        fixture.eventually_ready(&fixture.dead_letters(), 150).await;
        assert_eq!(numbers(&broker, &fixture.dead_letters()).await, Vec::from_iter(0..150));
        fixture.mq.close().await.unwrap();
    }

    async fn repeated_peek_of_thousands_sees_all(broker: Broker) {
        let fixture = with_dead_letters(&broker, 4_000).await;
        for _ in 0..2 {
            let all = fixture.mq.peek(fixture.dead_letters()).limit(u64::MAX).messages().await.unwrap();
            assert_eq!(all.len(), 4_000);
            assert!(all.iter().map(|message| number(message.body())).eq(0..4_000));
        }
        fixture.mq.close().await.unwrap();
    }

    async fn peek_hazard_touches_no_message(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let (mq, name) = (&fixture.mq, fixture.dead_letters());
        let queue = || Queue::new(&*name);
        for (queue, hazard) in [
            (queue().classic(), None),
            (queue().classic().max_length(5), None),
            (queue(), Some(PeekHazard::Quorum)),
            (queue().classic().max_length(5).auto_delete(), Some(PeekHazard::AutoDelete)),
        ] {
            mq.delete_queue(&name).await.unwrap();
            assert_eq!(mq.peek(&*name).hazard().await.unwrap_err().kind(), ErrorKind::NotFound);
            mq.declare_queue(&queue).await.unwrap();
            fill(mq, &name, 0..1).await;
            fixture.eventually_ready(&name, 1).await;
            assert_eq!(mq.peek(&*name).hazard().await.unwrap(), hazard);
            assert!(!mq.peek(&*name).allow_requeue().messages().await.unwrap()[0].redelivered());
        }
        mq.close().await.unwrap();
    }

    async fn peek_find_returns_envelope_and_body(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let failing = fixture.mq.consumer::<String>(&*fixture.queue);
        let fails = |_: Message<String>| async { Err::<(), _>(HandlerError::from(acemq::fatal("no such card"))) };
        let failing = failing.start(fails).await.unwrap();
        fixture.mq.send_to_queue(&fixture.queue, "o-1").id("id-1").header("x-tenant", "acme").await.unwrap();
        let raw = fixture.mq.publisher::<Bytes>("", fixture.dead_letters());
        fixture.eventually_ready(&fixture.dead_letters(), 1).await;
        failing.close().await.unwrap();
        let bytes = Bytes::from_static(b"\x00\xff");
        raw.codec(RawBytes::of_type("image/png")).send(&bytes).id("id-2").await.unwrap();
        fixture.eventually_ready(&fixture.dead_letters(), 2).await;

        let found = fixture.mq.peek(fixture.dead_letters()).find("id-1").await.unwrap().unwrap();
        assert_eq!(found.reason(), Some("the handler rejected it: no such card"));
        assert_eq!(found.view(), BodyView::Json("\"o-1\""));
        assert_eq!(found.envelope().headers()["x-tenant"].as_str(), Some("acme"));
        assert_eq!(found.envelope().attempt(), 1);
        assert_eq!(found.content_type(), Some("application/json"));
        assert_eq!((found.exchange(), found.routing_key()), ("", &*fixture.dead_letters()));
        fixture.eventually_ready(&fixture.dead_letters(), 2).await;
        let image = fixture.mq.peek(fixture.dead_letters()).find("id-2").await.unwrap().unwrap();
        assert_eq!((image.position(), image.reason()), (2, None));
        assert_eq!(image.view(), BodyView::Bytes(b"\x00\xff"));
        fixture.eventually_ready(&fixture.dead_letters(), 2).await;
        let nobody = fixture.mq.peek(fixture.dead_letters()).find("id-3").await.unwrap();
        assert!(nobody.is_none());
        fixture.eventually_ready(&fixture.dead_letters(), 2).await;
        fixture.mq.close().await.unwrap();
    }

    async fn reasons_are_counted_over_whole_queue(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let fails = |message: Message<String>| async move {
            let number = number(message.body());
            let reason = if number.is_multiple_of(3) { "no such card" } else { "card declined" };
            Err::<(), _>(HandlerError::from(acemq::fatal(reason)))
        };
        let failing = fixture.mq.consumer::<String>(&*fixture.queue).concurrency(4);
        let failing = failing.start(fails).await.unwrap();
        fill(&fixture.mq, &fixture.queue, 0..600).await;
        fixture.eventually_ready(&fixture.dead_letters(), 600).await;
        failing.close().await.unwrap();
        fill(&fixture.mq, &fixture.dead_letters(), 0..5).await;
        fixture.eventually_ready(&fixture.dead_letters(), 605).await;

        let counts = fixture.mq.peek(fixture.dead_letters()).reasons().await.unwrap();
        assert_eq!((counts.total, counts.looked_at, counts.others), (605, 605, 0));
        let reasons: Vec<(Option<&str>, u64)> = counts
            .reasons
            .iter()
            .map(|ReasonCount { reason, count, .. }| (reason.as_deref(), *count))
            .collect();
        let expected = [
            (Some("the handler rejected it: card declined"), 400),
            (Some("the handler rejected it: no such card"), 200),
            (None, 5),
        ];
        assert_eq!(reasons, expected);
        fixture.eventually_ready(&fixture.dead_letters(), 605).await;

        let some = fixture.mq.peek(fixture.dead_letters()).limit(6).reasons().await.unwrap();
        assert_eq!((some.total, some.looked_at), (605, 6));
        fixture.mq.close().await.unwrap();
    }

    async fn peek_distinguishes_empty_from_missing_queue(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        assert!(fixture.mq.peek(fixture.dead_letters()).messages().await.unwrap().is_empty());
        let missing = fixture.mq.peek(broker.name("missing")).messages().await.unwrap_err();
        assert_eq!(missing.kind(), ErrorKind::NotFound);
        assert!(missing.to_string().contains("there is no such queue"), "{missing}");
        fixture.mq.close().await.unwrap();
    }

    async fn cancelled_peek_leaves_all_messages(broker: Broker) {
        let fixture = with_dead_letters(&broker, 400).await;
        for polls in [1, 2, 3, 5, 8, 13, 40, 200] {
            let mut look = Box::pin(fixture.mq.peek(fixture.dead_letters()).reasons());
            for _ in 0..polls {
                if futures_util::poll!(&mut look).is_ready() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        fixture.eventually_ready(&fixture.dead_letters(), 400).await;
        assert_eq!(numbers(&broker, &fixture.dead_letters()).await, Vec::from_iter(0..400));
        let idle = async || {
            let queue = fixture.mq.inspect_queue(&fixture.dead_letters()).await.unwrap().unwrap();
            queue.consumers == 0
        };
        testkit::eventually("no consumer is left behind", SOON, idle).await;
        fixture.mq.close().await.unwrap();
    }
}
