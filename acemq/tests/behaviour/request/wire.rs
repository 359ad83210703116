//! The wire format of requests and replies.

use acemq::{HandlerError, Message, Queue};
use serde_json::{Value, json};
use testkit::eventually;

use crate::{consumer::fixture::SOON, on_every_broker, request::fixture::Fixture, support::wire};

on_every_broker! {
    async fn request_sets_reply_to_header_and_property(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let requester = fixture.requester().await;
        let requests = fixture.requests(&requester);
        let payload = "r-1".to_owned();
        let asking = requests.request(&payload).header("x-tenant", "acme").into_future();
        let looking = async {
            eventually("it is there", SOON, async || fixture.ready(&fixture.queue).await == 1).await;
            let request = wire::take_one(&broker, &fixture.queue).await;
            requester.close().await.unwrap();
            request
        };
        let (asked, request) = tokio::join!(asking, looking);
        asked.unwrap_err();

        let address = requester.reply_queue();
        assert!(address.starts_with("acemq-reply-"), "{address}");
        assert_eq!(request.properties["reply-to"], address);
        assert!(request.headers["acemq-reply-to"].contains(&address), "{request:#?}");
        assert_eq!(request.headers["x-acemq-id"], request.headers["x-acemq-correlation"]);
        assert!(request.headers["x-acemq-id"].contains(&request.properties["message-id"]));
        assert!(request.headers["x-tenant"].contains("acme"));
        assert_eq!(request.properties["correlation-id"], request.properties["message-id"]);
        assert_eq!(request.properties["delivery-mode"], "2");
        fixture.mq.close().await.unwrap();
    }

    async fn reply_uses_default_exchange_and_correlation_id(
        broker: Broker
    ) {
        let fixture = Fixture::new(&broker).await;
        let handler = |message: Message<String>| async move {
            match &**message.payload() {
                "fails" => Err(HandlerError::from(acemq::fatal("no such article"))),
                _ => Ok(1_250),
            }
        };
        let builder = fixture.mq.consumer::<String>(&*fixture.queue);
        let _responder = builder.respond(handler).await.unwrap();
        let replies = broker.name("replies");
        fixture.mq.declare_queue(&Queue::new(&*replies)).await.unwrap();
        let publisher = fixture.mq.publisher::<String>("", &*fixture.queue);
        let mut taken = Vec::new();
        for payload in ["works", "fails"] {
            let payload = payload.to_owned();
            let request = publisher.send(&payload).id("the-request").correlation_id("the-business");
            request.reply_to(&*replies).await.unwrap();
            eventually("it is answered", SOON, async || fixture.ready(&replies).await >= 1).await;
            let mut reply = wire::take(&broker, &replies).await;
            if broker.memory.is_some() {
                fixture.mq.purge_queue(&replies).await.unwrap();
            }
            assert_eq!(reply.len(), 1);
            taken.push(reply.remove(0));
        }
        let (works, fails) = (&taken[0], &taken[1]);
        for reply in [works, fails] {
            assert_eq!((&*reply.exchange, &*reply.routing_key), ("", &*replies));
            assert!(reply.headers["x-acemq-correlation"].contains("the-business"));
            // The request has a `message-id`, but no `correlation-id` property.
            assert_eq!(reply.properties["correlation-id"], "the-request");
            assert!(reply.headers["x-acemq-causation"].contains("the-request"));
            assert!(reply.headers["x-acemq-type"].contains("reply"));
            assert!(!reply.headers["x-acemq-id"].contains("the-request"));
            assert_eq!(reply.properties["content-type"], "application/json");
            assert!(!reply.properties.contains_key("reply-to"));
            assert!(!reply.headers.contains_key("acemq-reply-to"));
        }
        assert_eq!(works.body, b"1250");
        assert!(!works.headers.contains_key("acemq-error"));
        assert_eq!(fails.body, b"null");
        assert!(fails.headers["acemq-error"].contains("(no such article)")
            || fails.headers["acemq-error"].contains("\"no such article\""));
        fixture.mq.close().await.unwrap();
    }
}

#[tokio::test]
async fn error_reply_to_a_nestjs_request_is_its_error_packet() {
    let broker = crate::support::Broker::memory();
    let fixture = Fixture::new(&broker).await;
    let fails =
        async |_: Message<Value>| Err::<(), _>(HandlerError::from(acemq::fatal("no such article")));
    let _responder = fixture.mq.consumer::<Value>(&*fixture.queue).respond(fails).await.unwrap();
    fixture.mq.declare_queue(&Queue::new("replies")).await.unwrap();
    for id in ["c-1", "not the correlation id"] {
        let packet = json!({"pattern": "price", "data": "dragon", "id": id});
        let request =
            fixture.mq.send_to_queue(&fixture.queue, &packet).correlation_id_property("c-1");
        request.reply_to("replies").await.unwrap();
    }
    eventually("both are answered", SOON, async || fixture.ready("replies").await == 2).await;
    let replies = wire::take(&broker, "replies").await;
    let bodies: Vec<Value> =
        replies.iter().map(|reply| serde_json::from_slice(&reply.body).unwrap()).collect();
    let err = json!({"status": "error", "message": "no such article"});
    assert_eq!(bodies, [json!({"id": "c-1", "err": err, "isDisposed": true}), Value::Null]);
    fixture.mq.close().await.unwrap();
}
