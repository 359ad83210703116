//! Consumers wait on a transient error, hold a mismatch and park the rest. Every codec must tell
//! the three apart, also through its wrappers.

use std::fmt::Debug;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

use crate::{
    Envelope, Json, Properties,
    claim_check::{ClaimCheck, ClaimCheckStore, MemoryClaimCheckStore},
    codec::{
        Avro, AvroReader, Compression, Decode, Decompress, Encode, Protobuf, RawBytes, Toml, Xml,
        Yaml, decode_encoded,
    },
    encryption::{Encrypted, Keyring},
    error::{Error, ErrorKind, Result},
    schema::{MemorySchemaRegistry, RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry},
};

#[derive(Debug, PartialEq)]
enum Outcome {
    Outage,
    Mismatch,
    Malformed,
}

fn outcome(error: &Error) -> Outcome {
    match (error.is_transient(), error.is_mismatch()) {
        (true, false) => Outcome::Outage,
        (false, true) => Outcome::Mismatch,
        (false, false) => Outcome::Malformed,
        (true, true) => panic!("{error} is both transient and a mismatch"),
    }
}

fn keys() -> Keyring {
    Keyring::new("k", [7; 32]).unwrap()
}

async fn failure<T: Debug>(codec: &impl Decode<T>, body: Bytes) -> Error {
    codec.decode(body, codec.native_type()).await.unwrap_err()
}

/// Checks the outcome by itself, and inside compression, a claim check and encryption. Returns the
/// text of the latter.
async fn check<T: Debug + Send>(codec: impl Decode<T>, body: &[u8], expected: Outcome) -> String {
    let body = Bytes::copy_from_slice(body);
    let bare = failure(&codec, body.clone()).await;
    assert_eq!(outcome(&bare), expected, "{bare}");

    let store = MemoryClaimCheckStore::new();
    let writer = ClaimCheck::new(Encrypted::new(RawBytes::default(), keys()), store.clone());
    let body = writer.threshold(0).encode(&body).await.unwrap();
    let body = Compression::Gzip.compress(body).await.unwrap();
    let reader = Decompress::new(ClaimCheck::new(Encrypted::new(codec, keys()), store));
    let content_encoding = Some("gzip, unheard-of".to_owned());
    let properties = Properties { content_encoding, ..Properties::default() };
    let wrapped = decode_encoded(&reader, body, &properties, &Envelope::new("t")).await;
    let wrapped = wrapped.unwrap_err();
    assert_eq!(outcome(&wrapped), expected, "{wrapped}");
    assert!(!format!("{wrapped:?}").contains("SECRET"), "{wrapped:?}");
    wrapped.to_string()
}

#[derive(Debug, Deserialize)]
struct Order {
    #[serde(rename = "state")]
    _state: State,
}

#[derive(Debug, Deserialize)]
enum State {
    Open,
}

async fn check_format(codec: impl Decode<Order> + Clone, [other, variant, broken]: [&str; 3]) {
    let text = check(codec.clone(), other.as_bytes(), Outcome::Mismatch).await;
    assert!(text.contains("missing field `state`"), "{text}");
    let text = check(codec.clone(), variant.as_bytes(), Outcome::Mismatch).await;
    assert!(text.contains("unknown variant") && text.contains("Open"), "{text}");
    check(codec, broken.as_bytes(), Outcome::Malformed).await;
}

#[tokio::test]
async fn text_formats_tell_another_shape_from_malformed_body() {
    let json = [r#"{"a": "SECRET"}"#, r#"{"state": "SECRET"}"#, r#"{"state": "SECRET", "#];
    check_format(Json, json).await;
    check_format(Yaml, ["a: SECRET", "state: SECRET", "state: SECRET\nb: ["]).await;
    check_format(Toml, ["a = 'SECRET'", "state = 'SECRET'", "state = 'SECRET"]).await;
    let xml = ["<o><a>SECRET</a></o>", "<o><state>SECRET</state></o>", "<o><state>SECRET</o>"];
    check_format(Xml::new(), xml).await;
}

#[tokio::test]
async fn custom_deserialize_error_is_mismatch_with_its_text_withheld() {
    #[derive(Debug)]
    struct Iban;
    impl<'de> Deserialize<'de> for Iban {
        fn deserialize<D: Deserializer<'de>>(text: D) -> Result<Self, D::Error> {
            Err(D::Error::custom(format!("{} is no IBAN", String::deserialize(text)?)))
        }
    }
    check::<Iban>(Yaml, b"SECRET", Outcome::Mismatch).await;
    check::<Iban>(Avro::fixed(r#""string""#).unwrap(), b"\x0cSECRET", Outcome::Mismatch).await;
}

#[tokio::test]
async fn protobuf_field_of_another_type_is_mismatch() {
    #[derive(prost::Message)]
    struct Total {
        #[prost(int64, tag = "1")]
        cents: i64,
    }
    let text = check::<Total>(Protobuf, b"\x0a\x06SECRET", Outcome::Mismatch).await;
    assert!(text.contains("field Total.cents "), "{text}");
    check::<Total>(Protobuf, b"\x0a\x07SECRET", Outcome::Malformed).await;
}

fn order_schema(state: &str) -> String {
    format!(
        r#"{{"type": "record", "name": "O", "fields": [{{"name": "state", "type": {state}}}]}}"#
    )
}

#[tokio::test]
async fn avro_tells_another_schema_from_malformed_body() {
    #[derive(Serialize)]
    struct Newer {
        state: NewerState,
    }
    #[derive(Serialize)]
    enum NewerState {
        #[serde(rename = "SECRET")]
        Secret,
    }
    let states = |symbols| {
        order_schema(&format!(r#"{{"type": "enum", "name": "S", "symbols": {symbols}}}"#))
    };
    let registry = MemorySchemaRegistry::new();
    let newer = Avro::registered(&states(r#"["Open", "SECRET"]"#), registry.clone()).unwrap();
    let body = newer.encode(&Newer { state: NewerState::Secret }).await.unwrap();

    let writer = format!("schema O (id {})", AvroReader::schema_id_of(&body).unwrap());

    let schema = states(r#"["Open"]"#);
    let older = Avro::registered(&schema, registry.clone()).unwrap();
    let strict = older.clone().reader(&schema).unwrap();
    let incompatible = older.clone().reader(&order_schema(r#""int""#)).unwrap();
    for codec in [older.clone(), strict, incompatible] {
        let text = check::<Order>(codec, &body, Outcome::Mismatch).await;
        assert!(text.contains(&writer) && text.contains("field state: "), "{text}");
    }
    for broken in [&body[..5], &[&*body, b"\0"].concat(), b"\0\0\0\0\x09\x02"] {
        check::<Order>(older.clone(), broken, Outcome::Malformed).await;
    }
    let text = Avro::fixed(r#""string""#).unwrap();
    check::<String>(text, b"\x02\xff", Outcome::Malformed).await;
}

#[tokio::test]
async fn unknown_key_is_mismatch_but_wrong_key_is_not() {
    let body = Encrypted::new(Json, keys()).encode("SECRET").await.unwrap();
    let with = |id| Encrypted::new(Json, Keyring::new(id, [8; 32]).unwrap());
    check::<String>(with("other"), &body, Outcome::Mismatch).await;
    check::<String>(with("k"), &body, Outcome::Malformed).await;
}

#[tokio::test]
async fn tuple_reports_mismatch_of_later_codec() {
    let body = Encrypted::new(Toml, keys()).encode(&serde_json::json!({"a": 1})).await.unwrap();
    let either = (Encrypted::new(Json, keys()), Encrypted::new(Toml, keys()));
    assert_eq!(outcome(&failure::<Order>(&either, body).await), Outcome::Mismatch);
}

#[tokio::test]
async fn claim_check_is_mismatch_only_for_codec_without_store() {
    let stored = Bytes::from_static(b"\xac\x01\x01expired");
    let checked = ClaimCheck::new(Json, MemoryClaimCheckStore::new());
    for (error, expected) in [
        (failure::<u8>(&Json, stored.clone()).await, Outcome::Mismatch),
        (failure::<()>(&Protobuf, stored.clone()).await, Outcome::Mismatch),
        (failure::<u8>(&Encrypted::new(Json, keys()), stored.clone()).await, Outcome::Mismatch),
        (
            failure::<u8>(&AvroReader::new(MemorySchemaRegistry::new()), stored.clone()).await,
            Outcome::Mismatch,
        ),
        (failure::<u8>(&(Json, checked.clone()), stored.clone()).await, Outcome::Malformed),
        (failure::<u8>(&(checked, Json), stored).await, Outcome::Malformed),
    ] {
        assert_eq!(outcome(&error), expected, "{error}");
    }
}

/// A store and a registry whose every call fails.
#[derive(Clone)]
struct Failing(ErrorKind);

impl Failing {
    fn fail<T>(&self) -> Result<T> {
        Err(Error::new(self.0, "it failed"))
    }
}

impl ClaimCheckStore for Failing {
    async fn put(&self, _: Bytes) -> Result<String> {
        self.fail()
    }

    async fn get(&self, _: &str) -> Result<Bytes> {
        self.fail()
    }

    async fn delete(&self, _: &str) -> Result<()> {
        self.fail()
    }
}

impl SchemaRegistry for Failing {
    async fn register(&self, _: &str, _: &SchemaFormat, _: &str) -> Result<SchemaId> {
        self.fail()
    }

    async fn by_id(&self, _: SchemaId) -> Result<Option<RegisteredSchema>> {
        self.fail()
    }

    async fn versions(&self, _: &str) -> Result<Vec<RegisteredSchema>> {
        self.fail()
    }
}

#[tokio::test(start_paused = true)]
async fn unavailable_store_or_registry_is_outage_but_lost_payload_is_not() {
    let stored = b"\xac\x01\x01key";
    let registered = b"\0\0\0\0\x01\x02";
    let checked = |kind| ClaimCheck::new(Json, Failing(kind));
    for kind in [ErrorKind::Store, ErrorKind::Timeout, ErrorKind::Authentication] {
        check::<u8>(checked(kind), stored, Outcome::Outage).await;
        check::<u8>(AvroReader::new(Failing(kind)), registered, Outcome::Outage).await;
    }
    for kind in [ErrorKind::NotFound, ErrorKind::Decode, ErrorKind::TooLarge] {
        check::<u8>(checked(kind), stored, Outcome::Malformed).await;
    }
}
