//! What an event or its client declares, and how to see whether a path honours it.

use std::time::Duration;

use acemq::{
    BoxError, Client, Error, ErrorKind, Json,
    claim_check::{ClaimCheck, MemoryClaimCheckStore},
    codec::{Avro, RawBytes},
    publish::{PublishContext, PublishInterceptor},
    schema::MemorySchemaRegistry,
    testing::MemoryMessage,
};
use testkit::{eventually, logs::ThreadLog};
use tokio::{sync::mpsc::unbounded_channel, time::sleep};

use super::{
    codec,
    paths::{KEY, Note, Noted, NotedInConfidence, Path, Reader, Scene, TRIGGER, Writer},
};
use crate::{consumer::fixture::SOON, support::Broker};

const SCHEMA: &str =
    r#"{"type": "record", "name": "Noted", "fields": [{"name": "text", "type": "string"}]}"#;

/// Enough for a timer, a recurring message and a retry.
pub(super) const SETTLED: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Column {
    Encrypted,
    OtherFormat,
    ClaimCheck,
    MissingCodec,
    OrderingKey,
    AllowUnroutable,
    Interceptors,
}

/// Writes the routing key into a header, which tells its own mark from a forwarded one.
struct Marking;

impl PublishInterceptor for Marking {
    fn before_publish(&self, message: &mut PublishContext) -> Result<(), BoxError> {
        message.envelope = message.envelope.clone().with_header("mark", &*message.routing_key)?;
        Ok(())
    }
}

impl Column {
    pub(super) const ALL: [Self; 7] = [
        Self::Encrypted,
        Self::OtherFormat,
        Self::ClaimCheck,
        Self::MissingCodec,
        Self::OrderingKey,
        Self::AllowUnroutable,
        Self::Interceptors,
    ];

    /// Returns the cell of `path` in this column.
    pub(super) async fn observe(self, path: Path, broker: &Broker) -> &'static str {
        match self {
            Self::Encrypted => self.observe_with::<NotedInConfidence>(path, broker).await,
            _ => self.observe_with::<Noted>(path, broker).await,
        }
    }

    async fn observe_with<E: Note>(self, path: Path, broker: &Broker) -> &'static str {
        let (log, _guard) = testkit::logs::of_this_thread();
        let mq = self.client(broker).await;
        let cell = match path {
            Path::Writer(writer) => self.publish::<E>(writer, &mq, broker, &log).await,
            Path::Reader(reader) => self.read::<E>(reader, &mq, broker, &log).await,
        };
        mq.close().await.unwrap();
        cell
    }

    pub(super) async fn client(self, broker: &Broker) -> Client {
        let connect = acemq::connect(&*broker.url).intercept_publish(Marking);
        let connect = match self {
            Self::Encrypted => connect.event_codec::<NotedInConfidence>(codec()),
            Self::OtherFormat => connect.event_codec::<Noted>(
                Avro::registered(SCHEMA, MemorySchemaRegistry::new()).unwrap(),
            ),
            Self::ClaimCheck => connect.event_codec::<Noted>(
                ClaimCheck::new(Json, MemoryClaimCheckStore::new()).threshold(1),
            ),
            Self::MissingCodec => connect,
            Self::OrderingKey | Self::AllowUnroutable | Self::Interceptors => {
                connect.event_codec::<Noted>(Json)
            }
        };
        connect.await.unwrap()
    }

    /// A client that has the event's codec.
    async fn encoding(self, mq: &Client, broker: &Broker) -> Client {
        if self == Self::MissingCodec { Self::OtherFormat.client(broker).await } else { mq.clone() }
    }

    async fn publish<E: Note>(
        self,
        writer: Writer,
        mq: &Client,
        broker: &Broker,
        log: &ThreadLog,
    ) -> &'static str {
        let memory = broker.memory.as_ref().unwrap();
        let encoding = self.encoding(mq, broker).await;
        let mut scene = Scene::new(mq, encoding, self != Self::AllowUnroutable).await;
        let outcome = writer.publish::<E>(&mut scene).await;
        sleep(SETTLED).await;
        let trigger = serde_json::to_vec(TRIGGER).unwrap();
        let mut events = memory.published();
        events.retain(|message| *message.body() != trigger && message.body() != "null");
        // A recurring message has later occurrences.
        let first = events.first().map(|event| event.envelope().id().to_owned());
        events.retain(|event| Some(event.envelope().id()) == first.as_deref());

        if self == Self::AllowUnroutable {
            assert!(
                !events.is_empty() && !events.iter().any(MemoryMessage::is_routed),
                "{writer:?}"
            );
            let is_kept = memory.queues().iter().any(|queue| queue.messages > 0);
            return if outcome.is_ok() && events.len() == 1 && !is_kept {
                "used"
            } else {
                "ignored"
            };
        }
        if let Err(error) = outcome {
            assert!(events.is_empty(), "{writer:?} published despite: {error}");
            return refusal(&error);
        }
        let [event] = &*events else { panic!("{writer:?}, {self:?}: {events:#?}") };
        if warns(log) {
            assert_eq!(**event.body(), serde_json::to_vec(&E::new()).unwrap());
            return "warning";
        }
        let envelope = event.envelope();
        let is_used = match self {
            Self::Interceptors => {
                let is_marked = envelope.headers().get("mark") == Some(&event.routing_key().into());
                return if is_marked { "run" } else { "bypassed" };
            }
            Self::OrderingKey => envelope.ordering_key() == Some(KEY),
            _ => serde_json::from_slice::<E>(event.body()).is_err(),
        };
        match (is_used, writer) {
            (true, Writer::Forward) => "kept",
            (true, _) => "used",
            (false, _) => "ignored",
        }
    }

    async fn read<E: Note>(
        self,
        reader: Reader,
        mq: &Client,
        broker: &Broker,
        log: &ThreadLog,
    ) -> &'static str {
        if matches!(self, Self::OrderingKey | Self::AllowUnroutable | Self::Interceptors) {
            return "–";
        }
        let encoding = self.encoding(mq, broker).await;
        let (seen, handled) = unbounded_channel();
        let (queue, _running) = match reader.start::<E>(mq, broker, seen).await {
            Ok(started) => started,
            Err(error) => return refusal(&error),
        };
        let is_warned = warns(log);

        // Straight to the queue, because other tests share the event's exchange on RabbitMQ.
        let record = encoding.record(&E::new()).await.unwrap();
        let direct = mq.publisher("", queue).message_type(E::TYPE);
        let direct = direct.codec(RawBytes::of_type(record.content_type()));
        direct.send(record.body()).reply_to("nobody").await.unwrap();
        let has_failed = || {
            !log.lines_with(&["could not be decoded"]).is_empty()
                || !log.lines_with(&["cannot decode"]).is_empty()
        };
        eventually("it is read", SOON, async || !handled.is_empty() || has_failed()).await;
        match (handled.is_empty(), is_warned) {
            (false, false) => "used",
            (false, true) => "used, despite a warning",
            (true, true) => "warning",
            (true, false) => "ignored",
        }
    }
}

fn refusal(error: &Error) -> &'static str {
    assert!(error.to_string().contains("codec"), "{error}");
    match error.kind() {
        ErrorKind::Config => "`Config`",
        ErrorKind::Encode => "`Encode`",
        _ => panic!("{error}"),
    }
}

pub(super) fn warns(log: &ThreadLog) -> bool {
    !log.lines_with(&["WARN", "its codec writes"]).is_empty()
}
