//! Request/reply by `reply-to` and `correlation-id` alone.

use std::time::Duration;

use acemq::{HandlerError, Message, RetryPolicy};
use serde_json::{Value, json};

use super::peer::Peer;
use crate::{consumer::fixture::Fixture, on_every_rabbitmq};

/// Fails once, so that every reply is made from a retry's copy.
async fn shout(request: Message<String>) -> Result<String, HandlerError> {
    match (&**request.payload(), request.attempt()) {
        (_, 1) | ("fails", _) => Err(HandlerError::from("not now")),
        (text, _) => Ok(text.to_uppercase()),
    }
}

on_every_rabbitmq! {
    // promise: IO-1
    async fn plain_clients_call_a_responder(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let responder = fixture.mq.consumer::<String>(&*fixture.queue);
        let policy = RetryPolicy::fixed(2, Duration::from_millis(1));
        let _responder = responder.retry(policy).respond(shout).await.unwrap();
        for mut peer in Peer::all(&broker) {
            // Only pika can send an id that is not UTF-8.
            let odd: &[u8] = if peer.name == "pika" { &[0xff; 200] } else { "ö".as_bytes() };
            for (text, id, direct, reply) in [
                ("book", &b"call-1"[..], false, json!("BOOK")),
                ("book", odd, true, json!("BOOK")),
                ("fails", b"call-2", false, Value::Null),
            ] {
                let text = json!(text).to_string();
                let call = json!({ "queue": fixture.queue, "text": text, "correlation_id": id, "direct": direct });
                let answer = peer.ask("call", call).await;
                assert_eq!(answer, json!({ "value": reply, "matches": true }), "{}", peer.name);
            }
        }
        fixture.mq.close().await.unwrap();
    }

    // promise: IO-1
    async fn requester_calls_plain_responders(broker: Broker) {
        let fixture = Fixture::new(&broker).await;
        let requesters = [fixture.mq.requester(), fixture.mq.requester().direct_reply_to()];
        let mut peers = Peer::all(&broker);
        for requester in requesters {
            let requests = requester.await.unwrap().to::<String, String>("", &*fixture.queue);
            for peer in &mut peers {
                let name = peer.name.to_owned();
                let serving = peer.ask("serve", json!({ "queue": fixture.queue }));
                let (reply, _) = tokio::join!(requests.request(&name).id("call-1").message(), serving);
                let reply = reply.unwrap();
                assert_eq!(*reply.payload(), name.to_uppercase());
                assert_eq!(reply.envelope().correlation_id(), "call-1");
            }
        }
        fixture.mq.close().await.unwrap();
    }
}
