//! Exchanges message bodies with independent Python libraries.

mod avro_typed;
mod other_side;

use std::collections::BTreeMap;

use acemq::{
    Json,
    codec::{Avro, AvroReader, Decode, Encode, Protobuf, Toml, Xml, Yaml},
    encryption::{Encrypted, Keyring},
    schema::{MemorySchemaRegistry, SchemaRegistry},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::other_side::OtherSide;

#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
struct Order {
    order_id: String,
    customer: String,
    total_cents: i64,
    paid: bool,
    lines: Vec<String>,
}

fn order() -> Order {
    Order {
        order_id: "null".into(),
        customer: "Ana Söderström <ana@example.com> 🦀 & Co".into(),
        total_cents: i64::MAX,
        paid: true,
        lines: vec!["1e3".into(), "yes: no # maybe".into()],
    }
}

fn as_json() -> Value {
    serde_json::to_value(order()).unwrap()
}

/// A round trip in one format. `read` is our body as Python decodes it.
async fn both_ways(format: &str, codec: impl Encode<Order> + Decode<Order>, read: Value) {
    let mut python = OtherSide::start();
    let ours = codec.encode(&order()).await.unwrap();
    assert_eq!(python.read(format, &ours, json!({})), read);
    let theirs = python.write(format, as_json(), json!({}));
    let content_type = Encode::<Order>::content_type(&codec);
    assert_eq!(codec.decode(theirs, Some(content_type)).await.unwrap(), order());
}

#[tokio::test]
#[ignore = "needs Python"]
async fn json_round_trips_with_python() {
    both_ways("json", Json, as_json()).await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn yaml_round_trips_with_python() {
    both_ways("yaml", Yaml, as_json()).await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn bare_yaml_strings_of_python_need_a_string_field() {
    let texts = ["y", "n", "1e3", "09", "yes"];
    let body = OtherSide::start().write("yaml", json!(texts), json!({}));
    let typed: Vec<String> = Yaml.decode(body.clone(), None).await.unwrap();
    assert_eq!(typed, texts);
    let untyped: Value = Yaml.decode(body, None).await.unwrap();
    assert_eq!(untyped, json!([true, false, 1000.0, 9.0, "yes"]));
}

#[tokio::test]
#[ignore = "needs Python"]
async fn python_ignores_mark_of_empty_xml_list() {
    let body = Xml::new().encode(&Order { lines: Vec::new(), ..order() }).await.unwrap();
    let read = OtherSide::start().read("xml", &body, json!({}));
    assert_eq!((&read["orderId"], read.get("lines")), (&as_json()["orderId"], None));
}

#[tokio::test]
#[ignore = "needs Python"]
async fn toml_round_trips_with_python() {
    both_ways("toml", Toml, as_json()).await;
}

#[tokio::test]
#[ignore = "needs Python"]
async fn xml_round_trips_with_python() {
    // All of its scalars are strings.
    let mut read = as_json();
    read["totalCents"] = json!(i64::MAX.to_string());
    read["paid"] = json!("true");
    both_ways("xml", Xml::new(), read).await;
}

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "orderId", "type": "string"}, {"name": "customer", "type": "string"},
    {"name": "totalCents", "type": "long"}, {"name": "paid", "type": "boolean"},
    {"name": "lines", "type": {"type": "array", "items": "string"}}]}"#;

#[tokio::test]
#[ignore = "needs Python"]
async fn avro_round_trips_with_python() {
    let mut python = OtherSide::start();
    let codec = Avro::fixed(SCHEMA).unwrap();
    let how = json!({ "schema": SCHEMA });
    let ours = codec.encode(&order()).await.unwrap();
    assert_eq!(python.read("avro", &ours, how.clone()), as_json());
    let theirs = python.write("avro", as_json(), how);
    let read: Order = codec.decode(theirs, Some("avro/binary")).await.unwrap();
    assert_eq!(read, order());
}

#[tokio::test]
#[ignore = "needs Python"]
async fn registered_avro_round_trips_with_python() {
    let mut python = OtherSide::start();
    let registry = MemorySchemaRegistry::new();
    let codec = Avro::registered(SCHEMA, registry.clone()).unwrap();
    let ours = codec.encode(&order()).await.unwrap();
    let id = registry.latest("shop.Order").await.unwrap().unwrap().id.get();
    let how = json!({ "schema": SCHEMA, "id": id });
    assert_eq!(python.read("avro", &ours, how.clone()), as_json());
    let theirs = python.write("avro", as_json(), how);
    let reader = AvroReader::new(registry);
    let read: Order = reader.decode(theirs, Some("application/vnd.acemq.avro")).await.unwrap();
    assert_eq!(read, order());
}

/// `google.protobuf.Struct`, the part of it that is needed here.
#[derive(Clone, PartialEq, prost::Message)]
struct Struct {
    #[prost(btree_map = "string, message", tag = "1")]
    fields: BTreeMap<String, Field>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Field {
    #[prost(oneof = "Kind", tags = "2, 3, 4")]
    kind: Option<Kind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Kind {
    #[prost(double, tag = "2")]
    Number(f64),
    #[prost(string, tag = "3")]
    Text(String),
    #[prost(bool, tag = "4")]
    Truth(bool),
}

#[tokio::test]
#[ignore = "needs Python"]
async fn protobuf_round_trips_with_python() {
    let mut python = OtherSide::start();
    let field = |name: &str, kind| (name.to_owned(), Field { kind: Some(kind) });
    let message = Struct {
        fields: BTreeMap::from([
            field("orderId", Kind::Text("A-1 🦀".into())),
            field("totalCents", Kind::Number(4250.5)),
            field("paid", Kind::Truth(true)),
        ]),
    };
    let value = json!({ "orderId": "A-1 🦀", "totalCents": 4250.5, "paid": true });
    let ours = Protobuf.encode(&message).await.unwrap();
    assert_eq!(python.read("protobuf", &ours, json!({})), value);
    let theirs = python.write("protobuf", value, json!({}));
    let read: Struct = Protobuf.decode(theirs, Some("application/x-protobuf")).await.unwrap();
    assert_eq!(read, message);
    // A message with only default values encodes to zero bytes.
    let empty = Protobuf.encode(&Struct::default()).await.unwrap();
    assert!(empty.is_empty());
    assert_eq!(python.read("protobuf", &empty, json!({})), json!({}));
}

// promise: EN-1
#[tokio::test]
#[ignore = "needs Python"]
async fn encryption_round_trips_with_python() {
    let mut python = OtherSide::start();
    let key = [9; 32];
    let keys = Keyring::new("2026-ä", key).unwrap();
    let codec = Encrypted::new(Json, keys);
    let how = json!({ "key_id": "2026-ä", "key": other_side::base64(&key) });
    let ours = codec.encode(&order()).await.unwrap();
    assert_eq!(python.read("encrypted", &ours, how.clone()), as_json());
    let theirs = python.write("encrypted", as_json(), how);
    let read: Order = codec.decode(theirs, None).await.unwrap();
    assert_eq!(read, order());
}
