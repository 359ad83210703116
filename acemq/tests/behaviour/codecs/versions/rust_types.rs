//! Rust types that differ from their codec's schema.

use std::num::NonZeroU32;

use acemq::schema::{SchemaFormat, SchemaRegistry as _};
use apache_avro::types::Value;
use base64::{Engine as _, prelude::BASE64_STANDARD};

use super::*;

#[derive(Debug, PartialEq, Deserialize)]
struct Id<T> {
    id: T,
}

#[tokio::test]
async fn type_may_have_more_or_fewer_fields_than_its_schema() {
    let (writer, own) = (order(&[id(), optional("coupon")]), order(&[id(), field("tax", "long")]));
    let received = send(json!({"id": 1, "coupon": "MAY"}), &writer, &own).await;
    received.is(Coupon { coupon: may() }).await;
    received.is(Id { id: 1 }).await;
}

#[tokio::test]
async fn type_may_lack_fields_whose_unit_or_scale_has_changed() {
    #[derive(Serialize)]
    struct Order {
        at: i64,
        #[serde(with = "apache_avro::serde::bytes")]
        price: Vec<u8>,
        id: i64,
    }
    let schema =
        |unit, scale| order(&[field("at", time(unit)), field("price", decimal(9, scale)), id()]);
    let sent = Order { at: 5000, price: vec![42], id: 1 };
    let received = send(sent, &schema("micros", 3), &schema("millis", 2)).await;
    received.is(Id { id: 1 }).await;
    received.is_refused::<Price>("field price: ").await;
}

#[tokio::test]
async fn type_may_have_more_branches_than_its_schema() {
    let charged = Stepped { step: Step::Charged { id: 1 } };
    let received = send(&charged, &steps(&["Charged", "Paid"]), &steps(&["Paid"])).await;
    received.is(charged).await;
}

#[tokio::test]
async fn other_record_is_read_as_written() {
    let writer = record("Refund", &[field("id", time("micros"))]);
    let coupon = with(field("coupon", ["string", "null"]), "default", "MAY");
    let own = order(&[field("id", time("millis")), coupon]);
    let received = send(json!({"id": 1}), &writer, &own).await;
    received.is(Id { id: 1 }).await;
    received.is(Coupon { coupon: None }).await;
}

#[tokio::test]
async fn renamed_record_is_read_by_type_that_is_named_after_schema() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Order {
        voucher: Option<String>,
    }
    let writer = record("Purchase", &[optional("coupon")]);
    let own = order(&[renamed(optional("voucher"), "coupon")]);
    send(json!({"coupon": "MAY"}), &writer, &own).await.is(Order { voucher: may() }).await;
}

#[tokio::test]
async fn optional_record_may_be_renamed_without_alias() {
    let schema = |name| order(&[field("step", json!(["null", record(name, &[id()])]))]);
    let received = send(json!({"step": {"id": 1}}), &schema("Old"), &schema("New")).await;
    received.is(Stepped { step: Some(Id { id: 1 }) }).await;
}

#[tokio::test]
async fn serde_alias_finds_value_instead_of_default() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct New {
        #[serde(alias = "coupon")]
        voucher: Option<String>,
        note: String,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Old {
        #[serde(alias = "voucher")]
        coupon: Option<String>,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: New,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Sale(New),
    }
    let writer = order(&[field("kind", "string"), optional("coupon"), field("note", "string")]);
    let own = order(&[field("kind", "string"), optional("voucher"), field("note", "string")]);
    let received = send(json!({"kind": "Sale", "coupon": "MAY", "note": "n"}), &writer, &own).await;
    let new = || New { voucher: may(), note: "n".to_owned() };
    received.is(new()).await;
    received.is(Old { coupon: may() }).await;
    received.is(Flat { inner: new() }).await;
    received.is(Tagged::Sale(new())).await;
}

#[tokio::test]
async fn serde_default_fills_field_without_default_in_schema() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Taxed {
        #[serde(default)]
        tax: i64,
    }
    let own = order(&[id(), field("tax", "long")]);
    send(json!({"id": 1}), &order(&[id()]), &own).await.is(Taxed { tax: 0 }).await;
}

#[tokio::test]
async fn serde_default_replaces_only_the_schemas_default_that_type_refuses() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Counted {
        #[serde(default = "one")]
        quantity: NonZeroU32,
        coupon: Option<String>,
    }
    fn one() -> NonZeroU32 {
        NonZeroU32::MIN
    }
    let quantity = with(field("quantity", "long"), "default", 0);
    let own = order(&[id(), quantity, with(field("coupon", ["string", "null"]), "default", "MAY")]);
    let received = send(json!({"id": 1}), &order(&[id()]), &own).await;
    received.is(Counted { quantity: one(), coupon: may() }).await;

    let writer = order(&[field("quantity", "long")]);
    send(json!({"quantity": 0}), &writer, &own)
        .await
        .is_refused::<Counted>("field quantity: ")
        .await;
}

#[tokio::test]
async fn serde_other_takes_unknown_symbol_and_branch() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Known {
        Paid {
            id: i64,
        },
        #[serde(other)]
        Unknown,
    }
    let charged = Stepped { step: Step::Charged { id: 1 } };
    let received = send(charged, &steps(&["Paid", "Charged"]), &steps(&["Paid"])).await;
    received.is(Stepped { step: Known::Unknown }).await;

    #[derive(Serialize)]
    enum Symbol {
        B,
    }
    let schema = |symbols: &[&str]| {
        order(&[field("step", json!({"type": "enum", "name": "S", "symbols": symbols}))])
    };
    let received = send(Stepped { step: Symbol::B }, &schema(&["A", "B"]), &schema(&["A"])).await;
    received.is(Stepped { step: Known::Unknown }).await;
}

#[tokio::test]
async fn strict_type_and_tuple_struct_skip_writers_new_field() {
    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Strict {
        id: i64,
        coupon: Option<String>,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Pair(Option<String>, i64);
    let (writer, own) = (order(&[id(), optional("note")]), order(&[optional("coupon"), id()]));
    let received = send(json!({"id": 1, "note": "n"}), &writer, &own).await;
    received.is(Strict { id: 1, coupon: None }).await;
    received.is(Pair(None, 1)).await;
}

#[tokio::test]
async fn long_is_read_as_int_if_it_fits() {
    let (writer, own) = (order(&[id()]), order(&[field("id", "int")]));
    send(json!({"id": 7}), &writer, &own).await.is(Id { id: 7_i32 }).await;
    send(json!({"id": 1_i64 << 40}), &writer, &own).await.is_refused::<Id<i32>>("field id: ").await;
}

#[tokio::test]
async fn decimal_may_have_more_digits() {
    let schema = |precision| order(&[field("price", decimal(precision, 2))]);
    let received = send(Price { price: vec![42] }, &schema(12), &schema(9)).await;
    received.is(Price { price: vec![42] }).await;
    let price = ("price".to_owned(), Value::Decimal(apache_avro::Decimal::new([42]).unwrap()));
    assert_eq!(received.values().await.unwrap(), Value::Record(vec![price]));
}

#[tokio::test]
async fn dynamic_value_keeps_writers_time_unit() {
    let schema = |unit| order(&[field("at", time(unit))]);
    let received = send(json!({"at": 5000}), &schema("micros"), &schema("millis")).await;
    let at = ("at".to_owned(), Value::TimestampMicros(5000));
    assert_eq!(received.values().await.unwrap(), Value::Record(vec![at]));
}

#[tokio::test]
async fn vectors_keep_written_values_and_gain_defaults_in_typed_reads() {
    let vectors: Json = serde_json::from_str(include_str!("../../../vectors/avro.json")).unwrap();
    let vectors = vectors["bodies"].as_array().unwrap();
    let resolved = Vec::from_iter(vectors.iter().filter(|it| it.get("reader").is_some()));
    assert_eq!(resolved.len(), 2);
    for vector in resolved {
        let registry = MemorySchemaRegistry::new();
        let writer = vector["schema"].to_string();
        let id = registry.register("any", &SchemaFormat::Avro, &writer).await.unwrap();
        let mut body = BASE64_STANDARD.decode(vector["body"].as_str().unwrap()).unwrap();
        body[1..5].copy_from_slice(&id.get().to_be_bytes());
        let codec = Avro::registered(&vector["reader"].to_string(), registry).unwrap();
        let received = Received { body: body.into(), codec };

        assert_eq!(Json::try_from(received.values().await.unwrap()).unwrap(), vector["value"]);
        let mut expected = vector["resolved"].as_object().unwrap().clone();
        expected.extend(vector["value"].as_object().unwrap().clone());
        received.is(expected).await;
    }
}

#[tokio::test]
async fn default_that_does_not_fit_its_field_is_left_to_the_type() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Signed {
        id: i64,
        #[serde(default, with = "apache_avro::serde::fixed")]
        digest: [u8; 4],
        coupon: Option<String>,
    }
    let digest = field("digest", json!({"type": "fixed", "name": "Digest", "size": 4}));
    let coupon = with(field("coupon", ["string", "null"]), "default", "MAY");
    let own = order(&[id(), with(digest, "default", ""), coupon]);
    let received = send(json!({"id": 1}), &order(&[id()]), &own).await;
    received.is(Id { id: 1 }).await;
    received.is(Signed { id: 1, digest: [0; 4], coupon: may() }).await;
    received.values().await.unwrap();
}
