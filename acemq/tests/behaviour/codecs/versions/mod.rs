//! A registered Avro codec without a reader schema reads another version's message.

mod hidden_names;
mod misreads;
mod new_branches;
mod rust_types;

use std::fmt::Debug;

use acemq::{
    ErrorKind, Result,
    codec::{Avro, Decode, Encode as _},
    schema::MemorySchemaRegistry,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value as Json, json};

fn record(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

fn order(fields: &[Json]) -> Json {
    record("Order", fields)
}

fn field(name: &str, of_type: impl Into<Json>) -> Json {
    json!({"name": name, "type": of_type.into()})
}

/// Adds an attribute to a field or type.
fn with(mut schema: Json, attribute: &str, value: impl Into<Json>) -> Json {
    schema[attribute] = value.into();
    schema
}

fn id() -> Json {
    field("id", "long")
}

/// A string that is null by default.
fn optional(name: &str) -> Json {
    with(field(name, ["null", "string"]), "default", Json::Null)
}

fn renamed(schema: Json, former: &str) -> Json {
    with(schema, "aliases", [former])
}

fn time(unit: &str) -> Json {
    json!({"type": "long", "logicalType": format!("timestamp-{unit}")})
}

fn decimal(precision: u8, scale: u8) -> Json {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

/// An order whose field `step` is a union of records with the same fields.
fn steps(names: &[&str]) -> Json {
    order(&[field("step", Json::from_iter(names.iter().map(|name| record(name, &[id()]))))])
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Stepped<T> {
    step: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Step {
    Paid { id: i64 },
    Refunded { id: i64 },
    Charged { id: i64 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    #[serde(with = "apache_avro::serde::bytes")]
    price: Vec<u8>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Coupon {
    coupon: Option<String>,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Voucher {
    voucher: Option<String>,
}

fn may() -> Option<String> {
    Some("MAY".to_owned())
}

/// A message, and the codec of a release with another schema.
struct Received {
    body: bytes::Bytes,
    codec: Avro,
}

async fn send(payload: impl Serialize + Sync, writer: &Json, own: &Json) -> Received {
    let registry = MemorySchemaRegistry::new();
    let codec = |schema: &Json| Avro::registered(&schema.to_string(), registry.clone()).unwrap();
    Received { body: codec(writer).encode(&payload).await.unwrap(), codec: codec(own) }
}

impl Received {
    async fn read<T: DeserializeOwned + Send>(&self) -> Result<T> {
        self.codec.decode(self.body.clone(), None).await
    }

    async fn is<T: DeserializeOwned + Send + Debug + PartialEq>(&self, expected: T) {
        assert_eq!(self.read::<T>().await.unwrap(), expected);
    }

    async fn is_refused<T: DeserializeOwned + Send + Debug>(&self, reason: &str) {
        let error = self.read::<T>().await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Decode);
        assert!(error.to_string().contains(reason), "{error}");
    }

    async fn values(&self) -> Result<apache_avro::types::Value> {
        self.codec.clone().values().decode(self.body.clone(), None).await
    }
}
