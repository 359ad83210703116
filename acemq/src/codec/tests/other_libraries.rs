//! Compatibility with the bodies of the other AceMQ libraries.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{AnyFormat, Decode, Encode};
use crate::error::Result;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OrderPlaced {
    order_id: String,
    customer: String,
    total_cents: i64,
    currency: String,
    items: Vec<String>,
}

fn order() -> OrderPlaced {
    OrderPlaced {
        order_id: "o-1".to_owned(),
        customer: "Ana Söderström".to_owned(),
        total_cents: 4_250,
        currency: "EUR".to_owned(),
        items: vec!["widget".to_owned(), "gasket".to_owned()],
    }
}

/// Returns a format's samples: the writer, the content type, the body and its untyped value.
fn samples(format: &str) -> Vec<(String, String, Vec<u8>, Value)> {
    let vectors: Value =
        serde_json::from_str(include_str!("../../../tests/vectors/codecs.json")).unwrap();
    let text = |sample: &Value, key: &str| sample[key].as_str().unwrap().to_owned();
    let samples = vectors["samples"].as_array().unwrap().iter();
    let samples = samples.filter(|sample| sample["format"] == format).map(|sample| {
        let body = STANDARD.decode(text(sample, "body_base64")).unwrap();
        let value = sample["value"].clone();
        (text(sample, "written_by"), text(sample, "content_type"), body, value)
    });
    samples.collect()
}

/// Decodes each sample, typed and untyped, and compares it with acemq's own encoding.
fn check(format: &str, codec: &(impl Encode<OrderPlaced> + Decode<Value>)) {
    let samples = samples(format);
    assert!(!samples.is_empty());
    for (written_by, content_type, body, value) in samples {
        let body = ::bytes::Bytes::from(body);
        let read: Result<OrderPlaced> =
            AnyFormat.decode(body.clone(), Some(&content_type)).now_or_never().unwrap();
        assert_eq!(read.unwrap(), order(), "{format} of {written_by}");
        let read = codec.decode(body, Some(&content_type)).now_or_never().unwrap();
        assert_eq!(read.unwrap(), value, "{format} of {written_by}");

        assert_eq!(codec.content_type(), content_type);
        let ours = codec.encode(&order()).now_or_never().unwrap().unwrap();
        let read = codec.decode(ours, Some(&content_type)).now_or_never().unwrap();
        assert_eq!(read.unwrap(), value);
    }
}

#[cfg(feature = "yaml")]
#[test]
fn yaml_matches_interop_samples() {
    check("yaml", &crate::codec::Yaml);
    let ours = crate::codec::Yaml.encode(&order()).now_or_never().unwrap().unwrap();
    let theirs = &samples("yaml")[0];
    assert_eq!((&*theirs.0, &theirs.2[..]), ("java", &ours[..]));
}

#[cfg(feature = "yaml")]
#[test]
fn yaml_reads_quoted_numbers_and_booleans() {
    type Stock = std::collections::BTreeMap<u32, (f64, bool)>;
    let body = bytes::Bytes::from("\"7\": ['1.5', \"true\"]");
    let read: Result<Stock> = crate::codec::Yaml.decode(body, None).now_or_never().unwrap();
    assert_eq!(read.unwrap(), Stock::from([(7, (1.5, true))]));
}

#[cfg(feature = "toml")]
#[test]
fn toml_matches_interop_samples() {
    check("toml", &crate::codec::Toml);
    let ours = crate::codec::Toml.encode(&order()).now_or_never().unwrap().unwrap();
    let theirs = &samples("toml")[1];
    assert_eq!((&*theirs.0, &theirs.2[..]), ("go", &ours[..]));
}

#[cfg(feature = "xml")]
#[test]
fn xml_matches_interop_samples() {
    check("xml", &crate::codec::Xml::new());
    let ours = crate::codec::Xml::new().encode(&order()).now_or_never().unwrap().unwrap();
    assert_eq!(samples("xml")[0].2, &ours[..]);
}
