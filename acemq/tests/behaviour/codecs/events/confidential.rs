//! A confidential event, wherever it is serialized.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use acemq::{
    Error, ErrorKind, Event, HandlerError, Json, Message, Queue, Saga,
    claim_check::{ClaimCheck, MemoryClaimCheckStore},
    codec::{Avro, Decode, Encode, Revealed},
    consume::Router,
    pipeline::Pipeline,
    saga::MemorySagaStore,
    testing::MemoryBroker,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use super::{Diagnosed, client, codec, diagnosed, paths::Noted};
use crate::{
    consumer::fixture::{next, recorder},
    on_every_broker,
    support::Broker,
};

const SECRET: &str = "influenza";

#[derive(Serialize, Deserialize)]
struct Visit {
    diagnosis: Diagnosed,
}

fn visit() -> Visit {
    Visit { diagnosis: diagnosed(SECRET) }
}

#[derive(Serialize, Deserialize, prost::Message)]
#[serde(remote = "Self")]
struct Tested {
    #[prost(string, tag = "1")]
    result: String,
}

impl Event for Tested {
    const EXCHANGE: &str = "clinic";
    const TYPE: &str = "patient.tested";
    acemq::confidential!(Tested);
}

fn tested() -> Tested {
    Tested { result: SECRET.to_owned() }
}

/// A codec of the application's, which tells nothing about the one inside.
struct Own<C>(C);

impl<T, C: Encode<T>> Encode<T> for Own<C> {
    fn content_type(&self) -> &str {
        self.0.content_type()
    }

    fn encode(&self, payload: &T) -> impl Future<Output = acemq::Result<Bytes>> + Send {
        self.0.encode(payload)
    }
}

impl<T, C: Decode<T>> Decode<T> for Own<C> {
    fn accepts(&self, content_type: Option<&str>) -> bool {
        self.0.accepts(content_type)
    }

    fn decode(
        &self,
        body: Bytes,
        content_type: Option<&str>,
    ) -> impl Future<Output = acemq::Result<T>> + Send {
        self.0.decode(body, content_type)
    }
}

async fn ignore<T>(_: Message<T>) -> Result<(), HandlerError> {
    Ok(())
}

#[track_caller]
fn assert_refused(error: Option<Error>) {
    let error = error.expect("it was written as plaintext");
    assert_eq!(error.kind(), ErrorKind::Encode, "{error}");
    let text = error.to_string();
    assert!(text.contains("`Revealed`") && !text.contains(SECRET), "{text}");
}

on_every_broker! {
    async fn event_inside_another_type_is_published_only_encrypted(broker: Broker) {
        #[derive(Serialize)]
        enum Update {
            Diagnosed(Diagnosed),
        }

        #[derive(Serialize)]
        struct Flattened {
            #[serde(flatten)]
            test: Tested,
        }

        /// Like another crate's map.
        struct Index<T>(Vec<(&'static str, T)>);

        impl<T: Serialize> Serialize for Index<T> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
            }
        }

        let connect = acemq::connect(&*broker.url).event_codec::<Diagnosed>(codec());
        let mq = connect.event_codec::<Tested>(codec()).await.unwrap();
        let ward = &*broker.name("ward");
        mq.declare_queue(&Queue::new(ward).dead_letters()).await.unwrap();
        let index = Index(vec![("p-1", diagnosed(SECRET))]);
        let errors = [
            mq.send_to_queue(ward, &visit()).await.err(),
            mq.send_to_queue(ward, &Update::Diagnosed(diagnosed(SECRET))).await.err(),
            mq.send_to_queue(ward, &Flattened { test: tested() }).await.err(),
            mq.send_to_queue(ward, &index).await.err(),
        ];
        assert_eq!(errors.each_ref().map(Option::is_some), [true; 4]);
        errors.into_iter().for_each(assert_refused);

        let (record, mut seen) = recorder::<Visit>();
        let _ward = mq.consumer(ward).codec(codec()).start(record).await.unwrap();
        mq.publisher("", ward).codec(codec()).send(&visit()).await.unwrap();
        let first = next(&mut seen).await;
        assert_eq!(first.payload().diagnosis.0, SECRET);
        assert!(!String::from_utf8_lossy(first.body()).contains(SECRET));
    }
}

#[tokio::test]
async fn plaintext_formats_refuse_event_unless_revealed() {
    async fn check(codec: impl Encode<Visit> + Decode<Visit>) {
        assert_refused(codec.encode(&visit()).await.err());
        let codec = Revealed(codec);
        let body = codec.encode(&visit()).await.unwrap();
        assert!(String::from_utf8_lossy(&body).contains(SECRET));
        assert_eq!(codec.decode(body, codec.native_type()).await.unwrap().diagnosis.0, SECRET);
    }

    let schema =
        r#"{"type":"record","name":"Visit","fields":[{"name":"diagnosis","type":"string"}]}"#;
    check(Json).await;
    #[cfg(feature = "toml")]
    check(acemq::codec::Toml).await;
    #[cfg(feature = "xml")]
    check(acemq::codec::Xml::new()).await;
    #[cfg(feature = "yaml")]
    check(acemq::codec::Yaml).await;
    check(Avro::fixed(schema).unwrap()).await;
    check(ClaimCheck::new(Json, MemoryClaimCheckStore::new())).await;
}

#[test]
fn own_serialization_fails_unless_revealed() {
    let error = serde_json::to_string(&visit()).unwrap_err().to_string();
    assert!(error.contains("Diagnosed` is confidential"), "{error}");
    let json = serde_json::to_string(&Revealed(visit())).unwrap();
    assert_eq!(json, r#"{"diagnosis":"influenza"}"#);
    assert_eq!(serde_json::from_str::<Revealed<Visit>>(&json).unwrap().0.diagnosis.0, SECRET);
    assert!(serde_json::to_string(&(Revealed(visit()), visit())).is_err());
}

#[tokio::test(start_paused = true)]
async fn waiting_codec_reveals_nothing_to_other_futures_of_its_task() {
    struct Slow;

    impl Encode<Visit> for Slow {
        fn content_type(&self) -> &str {
            "application/json"
        }

        async fn encode(&self, payload: &Visit) -> acemq::Result<Bytes> {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Json.encode(payload).await
        }
    }

    let visit = visit();
    let (slow, plain) = tokio::join!(Revealed(Slow).encode(&visit), Json.encode(&visit));
    assert!(slow.is_ok());
    assert_refused(plain.err());
}

#[tokio::test]
async fn plaintext_event_codec_writes_only_its_own_event() {
    #[derive(Serialize, Deserialize)]
    #[serde(remote = "Self")]
    struct Discharged(Option<Diagnosed>);

    impl Event for Discharged {
        const EXCHANGE: &str = "clinic";
        const TYPE: &str = "patient.discharged";
        acemq::confidential!(Discharged);
    }

    let connect = acemq::connect(MemoryBroker::new().url());
    let mq = connect.event_codec::<Discharged>((Json, codec())).await.unwrap();
    assert_eq!(mq.record(&Discharged(None)).await.unwrap().content_type(), "application/json");
    assert_refused(mq.record(&Discharged(Some(diagnosed(SECRET)))).await.err());

    // Each of its sends would fail.
    let line = Pipeline::<Discharged>::builder(&mq, "line").last("file", ignore).start().await;
    assert_eq!(line.unwrap_err().kind(), ErrorKind::Config);
}

#[cfg(feature = "protobuf")]
#[tokio::test]
async fn protobuf_pipeline_and_responder_fail_to_start() {
    use acemq::codec::Protobuf;

    let broker = MemoryBroker::new();
    let mq = acemq::connect(broker.url()).event_codec::<Tested>(codec()).await.unwrap();
    let line = Pipeline::<Tested>::builder(&mq, "line").codec((Protobuf, codec()));
    let test = async |_: Message<String>| Ok::<_, HandlerError>(tested());
    let errors = [
        line.last("file", ignore).start().await.unwrap_err(),
        mq.consumer("desk").respond_in(Protobuf, test).await.unwrap_err(),
    ];
    assert_eq!(errors.map(|error| error.kind()), [ErrorKind::Config; 2]);
    let error = mq.publisher("", "desk").codec(Protobuf).send(&tested()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Encode, "{error}");
}

#[tokio::test]
async fn own_codec_around_encryption_needs_confidential_event() {
    let connect = || acemq::connect(MemoryBroker::new().url());
    let error = connect().event_codec::<Noted>(Own(codec())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Config, "{error}");
    assert!(error.to_string().contains("acemq::confidential!"), "{error}");

    let mq = connect().event_codec::<Diagnosed>(Own(codec())).await.unwrap();
    let line = Pipeline::builder(&mq, "line").codec(Own(codec())).last("file", ignore);
    line.start().await.unwrap().send(&diagnosed(SECRET)).await.unwrap();
}

#[tokio::test]
async fn saga_input_is_refused_before_any_step_unless_revealed() {
    let runs = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&runs);
    let count = async move |_: Diagnosed, _| anyhow::Ok(counted.fetch_add(1, Ordering::SeqCst));
    let saga = Saga::durable("visit", MemorySagaStore::new()).external_action("file", count);
    let saga = saga.pivot().build().unwrap();
    assert_refused(saga.run("v-1", &diagnosed(SECRET)).await.err());
    assert_refused(saga.start("v-1", &diagnosed(SECRET)).await.err());
    assert_eq!(runs.load(Ordering::SeqCst), 0);

    let pass = async |input: Revealed<Diagnosed>, _| anyhow::Ok(input);
    let saga = Saga::durable("visit", MemorySagaStore::new()).external_action("file", pass);
    let result = saga.pivot().build().unwrap().run("v-1", &Revealed(diagnosed(SECRET))).await;
    let Revealed(output) = result.unwrap().into_result().unwrap();
    assert_eq!(output.0, SECRET);
}

#[tokio::test]
async fn saga_step_output_fails_and_names_revealed() {
    let diagnose = async |text: String, _| anyhow::Ok(Diagnosed(text));
    let undo = async |_: String, _| anyhow::Ok(());
    let saga = Saga::durable("visit", MemorySagaStore::new());
    let saga = saga.external_step("diagnose", diagnose, undo).build().unwrap();
    let result = saga.run("v-1", &SECRET.to_owned()).await.unwrap();
    let failure = result.failure().expect("the output was stored").reason();
    assert!(failure.contains("`Revealed`") && !failure.contains(SECRET), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn reply_to_encrypted_request_may_contain_event() {
    let (_broker, mq) = client().await;
    mq.declare_queue(&Queue::new("desk").dead_letters()).await.unwrap();
    let find = async |_: Message<u32>| Ok::<_, HandlerError>(visit());
    let _desk = mq.consumer("desk").codec((codec(), Json)).respond(find).await.unwrap();
    let plain = mq.requester().await.unwrap().to::<u32, Visit>("", "desk");
    assert_eq!(plain.clone().codec(codec()).request(&1).await.unwrap().diagnosis.0, SECRET);
    let error = plain.request(&1).await.err().expect("the reply was plaintext");
    assert!(error.to_string().contains("is confidential"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn forward_during_rollout_of_encryption_keeps_either_format() {
    let broker = Broker::memory();
    let connect = || acemq::connect(&*broker.url);
    let old = connect().event_codec::<Diagnosed>((Json, codec())).await.unwrap();
    let new = connect().event_codec::<Diagnosed>((codec(), Json)).await.unwrap();
    let (record, mut seen) = recorder::<Diagnosed>();
    let _ward = old.subscribe("ward", Router::new().on_event(record)).await.unwrap();

    for (sender, forwarder) in [(&new, &old), (&old, &new)] {
        sender.send(&diagnosed("flu")).await.unwrap();
        let original = next(&mut seen).await;
        forwarder.forward(Diagnosed::EXCHANGE, Diagnosed::TYPE, &original).await.unwrap();
        let copy = next(&mut seen).await;
        assert_eq!((copy.body(), copy.content_type()), (original.body(), original.content_type()));
        assert_eq!(copy.payload().0, "flu");
    }
}
