//! The serialized form of a queued message, its fingerprint, and importing it.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error as _, IgnoredAny},
};

use super::{keep::republished, queued::QueuedMessage};
use crate::{
    connection::Client,
    envelope::{HeaderValue, Headers},
    error::Result,
    transport::{Delivery, Properties},
    util::sha256_hex,
};

impl QueuedMessage {
    /// Identifies this message for [`ReplayBuilder::only`](super::ReplayBuilder::only), even if it
    /// has no id or shares its id with others.
    ///
    /// This is a SHA-256 hash, in hexadecimal, of the body, properties, headers and original
    /// destination. It ignores the position and everything that a [`Peek`](super::Peek) changes.
    /// Exact duplicates have the same fingerprint. It may differ between versions of acemq.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let kept = republished(self.queue(), &self.delivery, None).properties;
        let parts = (Basic::from(&kept), table(&kept.headers), sha256_hex(self.body()));
        // Serializing to JSON fails only for map keys that are not strings.
        sha256_hex(&serde_json::to_vec(&parts).unwrap_or_default())
    }
}

impl Client {
    /// Publishes an exported message to `queue`, and waits for the confirm.
    ///
    /// The body, properties and headers are unchanged, except that `user-id`, `CC`, `BCC` and the
    /// delivery count are dropped and the original destination is recorded. Interceptors do not run.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> anyhow::Result<()> {
    /// # let mq = acemq::connect("memory://import-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders").dead_letters()).await?;
    /// # mq.send_to_queue("orders.dlq", "o-1").await?;
    /// let exported = serde_json::to_string(&mq.peek("orders.dlq").messages().await?[0])?;
    /// mq.import("orders.parked", &serde_json::from_str(&exported)?).await?;
    /// # Ok(mq.close().await?)
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Unroutable`](crate::ErrorKind::Unroutable) if there is no such queue, or any other
    /// publishing error.
    ///
    /// # Cancellation
    /// The message may still arrive if the future is dropped.
    pub async fn import(&self, queue: &str, message: &QueuedMessage) -> Result<()> {
        let mut copy = republished(message.queue(), &message.delivery, self.frame_max());
        copy.routing_key = queue.into();
        self.publish_for_user(Arc::new(copy)).await
    }
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Record {
    format: ExportFormat,
    queue: String,
    position: u64,
    exchange: String,
    routing_key: String,
    redelivered: bool,
    properties: Basic,
    headers: BTreeMap<String, Field>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<Base64>,
}

#[derive(Deserialize, Serialize)]
enum ExportFormat {
    #[serde(rename = "acemq-export-1")]
    First,
}

impl Serialize for QueuedMessage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Control characters take six bytes each in JSON.
        let is_binary = |c: char| c.is_control() && !c.is_ascii_whitespace();
        let text = str::from_utf8(self.body()).ok().filter(|text| !text.contains(is_binary));
        let record = Record {
            format: ExportFormat::First,
            queue: self.queue().to_owned(),
            position: self.position(),
            exchange: self.exchange().to_owned(),
            routing_key: self.routing_key().to_owned(),
            redelivered: self.redelivered(),
            properties: self.properties().into(),
            headers: table(&self.properties().headers),
            body_text: text.map(str::to_owned),
            body_base64: text.is_none().then(|| Base64(self.body().clone())),
        };
        record.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for QueuedMessage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let record = Record::deserialize(deserializer)?;
        let body = match (record.body_text, record.body_base64) {
            (Some(text), None) => text.into(),
            (None, Some(Base64(bytes))) => bytes,
            _ => return Err(D::Error::custom("expected either `body_text` or `body_base64`")),
        };
        let mut properties = Properties::from(record.properties);
        properties.headers = headers(record.headers).map_err(D::Error::custom)?.into();
        let delivery = Delivery {
            tag: 0,
            redelivered: record.redelivered,
            exchange: record.exchange.into(),
            routing_key: record.routing_key.into(),
            properties: properties.into(),
            body,
            arrived: tokio::time::Instant::now(),
        };
        Ok(Self::new(record.queue.into(), record.position, delivery))
    }
}

/// Declares `Basic`, the AMQP basic properties without the headers, and its conversions.
macro_rules! basic {
    ($($name:ident $(as $key:literal)?: $type:ty),* $(,)?) => {
        #[derive(Deserialize, Serialize)]
        #[serde(deny_unknown_fields)]
        struct Basic {$(
            #[serde(skip_serializing_if = "Option::is_none" $(, rename = $key)?)]
            $name: Option<$type>,
        )*}

        impl From<&Properties> for Basic {
            fn from(properties: &Properties) -> Self {
                Self { $($name: properties.$name.to_owned().map(Into::into)),* }
            }
        }

        impl From<Basic> for Properties {
            fn from(basic: Basic) -> Self {
                Self { headers: Headers::new().into(), $($name: basic.$name.map(Into::into)),* }
            }
        }
    };
}

basic! {
    content_type: String,
    content_encoding: String,
    delivery_mode: u8,
    priority: u8,
    correlation_id: String,
    binary_correlation_id: Vec<u8>,
    reply_to: String,
    expiration: String,
    message_id: String,
    timestamp: u64,
    message_type as "type": String,
    user_id: String,
    app_id: String,
    cluster_id: String,
}

/// A header value, tagged with its AMQP type. Floats are text, since JSON has no NaN or infinity.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
enum Field {
    Null,
    Bool(bool),
    I8(i8),
    U8(u8),
    I16(i16),
    U16(u16),
    I32(i32),
    U32(u32),
    I64(i64),
    F32(String),
    F64(String),
    Decimal {
        unscaled: i32,
        scale: u8,
    },
    Text(String),
    OpaqueText(Base64),
    Bytes(Base64),
    Timestamp(u64),
    List(Vec<Self>),
    Table(BTreeMap<String, Self>),
    /// Any other input. It is refused afterwards, where the error can name the header.
    #[serde(untagged, skip_serializing)]
    Malformed(IgnoredAny),
}

fn table(headers: &Headers) -> BTreeMap<String, Field> {
    headers.iter().map(|(name, value)| (name.clone(), field(value))).collect()
}

fn field(value: &HeaderValue) -> Field {
    match value {
        HeaderValue::Null => Field::Null,
        HeaderValue::Bool(value) => Field::Bool(*value),
        HeaderValue::I8(number) => Field::I8(*number),
        HeaderValue::U8(number) => Field::U8(*number),
        HeaderValue::I16(number) => Field::I16(*number),
        HeaderValue::U16(number) => Field::U16(*number),
        HeaderValue::I32(number) => Field::I32(*number),
        HeaderValue::U32(number) => Field::U32(*number),
        HeaderValue::I64(number) => Field::I64(*number),
        HeaderValue::F32(number) => Field::F32(format!("{number:?}")),
        HeaderValue::F64(number) => Field::F64(format!("{number:?}")),
        HeaderValue::Decimal { scale, value } => {
            Field::Decimal { unscaled: value.cast_signed(), scale: *scale }
        }
        HeaderValue::Text(text) => Field::Text(text.clone()),
        HeaderValue::OpaqueText(bytes) => Field::OpaqueText(Base64(bytes.clone())),
        HeaderValue::Bytes(bytes) => Field::Bytes(Base64(bytes.clone())),
        HeaderValue::Timestamp(seconds) => Field::Timestamp(*seconds),
        HeaderValue::List(values) => Field::List(values.iter().map(field).collect()),
        HeaderValue::Table(headers) => Field::Table(table(headers)),
    }
}

fn headers(table: BTreeMap<String, Field>) -> Result<Headers, String> {
    let header = |(name, field): (String, Field)| match value(field) {
        Ok(value) => Ok((name, value)),
        Err(why) => Err(format!("header {name:?}: {why}")),
    };
    table.into_iter().map(header).collect()
}

fn value(field: Field) -> Result<HeaderValue, String> {
    Ok(match field {
        Field::Null => HeaderValue::Null,
        Field::Bool(value) => value.into(),
        Field::I8(number) => number.into(),
        Field::U8(number) => number.into(),
        Field::I16(number) => number.into(),
        Field::U16(number) => number.into(),
        Field::I32(number) => number.into(),
        Field::U32(number) => number.into(),
        Field::I64(number) => number.into(),
        Field::F32(text) => text.parse::<f32>().map_err(|error| error.to_string())?.into(),
        Field::F64(text) => text.parse::<f64>().map_err(|error| error.to_string())?.into(),
        Field::Decimal { unscaled, scale } => HeaderValue::decimal(unscaled, scale),
        Field::Text(text) => text.into(),
        Field::OpaqueText(Base64(bytes)) => HeaderValue::OpaqueText(bytes),
        Field::Bytes(Base64(bytes)) => bytes.into(),
        Field::Timestamp(seconds) => HeaderValue::Timestamp(seconds),
        Field::List(fields) => {
            HeaderValue::List(fields.into_iter().map(value).collect::<Result<_, _>>()?)
        }
        Field::Table(table) => headers(table)?.into(),
        Field::Malformed(_) => {
            let form = r#"expected {"TYPE": VALUE}, with one type and a value of that type"#;
            return Err(format!(r#"{form}, such as {{"text": "a"}} or {{"i32": 5}}"#));
        }
    })
}

struct Base64(Bytes);

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?);
        let bytes = bytes.map_err(|error| D::Error::custom(format!("invalid base64: {error}")))?;
        Ok(Self(bytes.into()))
    }
}
