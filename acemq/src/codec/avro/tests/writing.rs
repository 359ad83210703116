//! Payload types that a schema accepts, and the errors for those that it does not.

use std::{collections::BTreeMap, error::Error as _};

use serde::{Deserialize, Serializer, ser::Error as _};

use super::*;

/// A record with one field.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct T<V> {
    f: V,
}

/// Returns the encode error, without the part up to the schema's name.
async fn refused<P: Serialize + Sync>(schema: &str, payload: P) -> String {
    let error = Avro::fixed(schema).unwrap().encode(&payload).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Encode);
    assert!(error.source().is_none(), "it would be the schema once more: {error:?}");
    let text = error.to_string();
    assert!(text.len() < 600, "{text}");
    let (doing, fault) = text.split_once(": ").unwrap();
    assert!(doing.starts_with("cannot write the payload with schema "), "{text}");
    fault.to_owned()
}

async fn comes_back<W, R>(of_type: &str, written: W, read_back: R)
where
    W: Serialize + Sync,
    R: DeserializeOwned + PartialEq + fmt::Debug + Send,
{
    let schema = one(of_type);
    let body = write(&schema, &T { f: written }).await;
    assert_eq!(read::<T<R>>(&schema, body).await.unwrap().f, read_back, "{of_type}");
}

#[tokio::test]
async fn numbers_widen_losslessly_on_encode() {
    let long = r#""long""#;
    comes_back(long, i8::MIN, i64::from(i8::MIN)).await;
    comes_back(long, i16::MIN, i64::from(i16::MIN)).await;
    comes_back(long, i32::MIN, i64::from(i32::MIN)).await;
    comes_back(long, u8::MAX, i64::from(u8::MAX)).await;
    comes_back(long, u16::MAX, i64::from(u16::MAX)).await;
    comes_back(long, u32::MAX, i64::from(u32::MAX)).await;
    comes_back(long, i64::MAX as u64, i64::MAX).await;
    let double = r#""double""#;
    comes_back(double, i32::MIN, f64::from(i32::MIN)).await;
    comes_back(double, u32::MAX, f64::from(u32::MAX)).await;
    comes_back(double, 0.1_f32, f64::from(0.1_f32)).await;
    // Also inside a union.
    comes_back(r#"["null", "long"]"#, Some(7_i32), Some(7_i64)).await;
    comes_back(r#"["string", "long"]"#, 7_u64, 7_i64).await;
    comes_back(r#"["long", "int"]"#, 7_i32, 7_i64).await;
    comes_back(r#"{"type": "array", "items": "long"}"#, vec![1_i32, 2], vec![1_i64, 2]).await;
    let written = BTreeMap::from([("k".to_owned(), 1_i32)]);
    let read_back = BTreeMap::from([("k".to_owned(), 1.0)]);
    comes_back(r#"{"type": "map", "values": "double"}"#, written, read_back).await;
    comes_back(r#"{"type": "long", "logicalType": "timestamp-millis"}"#, 7_u64, 7_i64).await;
    // The branch of the same width is preferred.
    let both = one(r#"["long", "int"]"#);
    assert_eq!(write(&both, &T { f: 7_i32 }).await, b"\x02\x0e"[..]);
}

#[tokio::test]
async fn newtype_struct_round_trips() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Cents(i32);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Order(T<String>);
    comes_back(r#""long""#, Cents(7), Cents(7)).await;
    comes_back(r#"["null", "long"]"#, Some(Cents(7)), Some(Cents(7))).await;
    comes_back(r#"["string", "long"]"#, Cents(7), Cents(7)).await;
    let schema = one(r#""string""#);
    let order = Order(T { f: "a".to_owned() });
    let body = write(&schema, &order).await;
    assert_eq!(read::<Order>(&schema, body).await.unwrap(), order);
}

#[tokio::test]
async fn struct_fields_encode_by_name_in_any_order() {
    #[derive(Serialize)]
    struct Another {
        b: i32,
        a: &'static str,
    }
    let schema = record(r#"{"name": "a", "type": "string"}, {"name": "b", "type": "long"}"#);
    assert_eq!(write(&schema, &Another { b: 7, a: "x" }).await, b"\x02x\x0e"[..]);
}

#[tokio::test]
async fn type_mismatch_names_field_expected_and_found() {
    #[derive(Serialize)]
    enum Size {
        XL,
        Of(i64),
    }
    #[derive(Serialize)]
    struct Line {
        cents: Option<&'static str>,
    }
    struct Raw(&'static [u8]);
    impl Serialize for Raw {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_bytes(self.0)
        }
    }
    let line = |cents| BTreeMap::from([("secret", Line { cents })]);
    let hash = one(r#"{"type": "fixed", "name": "Hash", "size": 4}"#);
    let sizes = one(r#"{"type": "enum", "name": "Size", "symbols": ["S", "M"]}"#);
    let list = one(r#"{"type": "array", "items": "long"}"#);
    let lines = one(r#"{"type": "array", "items": {"type": "map", "values":
        {"type": "record", "name": "Line", "fields": [{"name": "cents", "type": ["null", "long"]}]}}}"#);
    let int = one(r#""int""#);
    let long = one(r#""long""#);
    let string = one(r#""string""#);
    for (said, expected) in [
        (refused(&int, T { f: "4111" }).await, "`f`: expected an int, found a string"),
        (refused(&int, T { f: 1_i64 }).await, "`f`: expected an int, found an i64"),
        (
            refused(&long, T { f: u64::MAX }).await,
            "`f`: expected a long, found a u64 above `i64::MAX`",
        ),
        (
            refused(&hash, T { f: Raw(b"4") }).await,
            "`f`: expected fixed shop.Hash of 4 bytes, found 1 byte",
        ),
        (
            refused(&string, T { f: None::<&str> }).await,
            "`f`: expected a string, found `None` (needs a union with null)",
        ),
        (
            refused(&string, T { f: Some("4111") }).await,
            "`f`: expected a string, found an `Option` (needs a union with null)",
        ),
        (
            refused(&sizes, T { f: Size::XL }).await,
            "`f`: expected enum shop.Size of S, M, found `Size::XL` (variant index 0)",
        ),
        (
            refused(&one(r#"["null"]"#), T { f: Size::Of(4111) }).await,
            "`f`: expected a union of null, found `Size::Of` (variant index 1)",
        ),
        (
            refused(&list, T { f: [1, 2] }).await,
            "`f`: expected an array, found a tuple (needs a record; for an array, use `Vec`)",
        ),
        (
            refused(&one(r#""bytes""#), T { f: vec![4_u8] }).await,
            "`f`: expected bytes, found a list (for bytes, use \
             `#[serde(with = \"apache_avro::serde::bytes\")]`)",
        ),
        (
            refused(&hash, T { f: [4_u8; 4] }).await,
            "`f`: expected fixed shop.Hash of 4 bytes, found a list (for bytes, use \
             `#[serde(with = \"apache_avro::serde::bytes\")]`)",
        ),
        (
            refused(&lines, T { f: vec![line(None), line(Some("4111"))] }).await,
            "`f[1][…].cents`: expected a long, found a string",
        ),
        (refused(&long, 7).await, "the payload: expected record shop.T, found an i32"),
        (
            refused(r#"["null", {"type": "record", "name": "a.R", "fields": []}]"#, T { f: 1 })
                .await,
            "the payload: expected a union of null, a.R, found the struct `T`",
        ),
    ] {
        assert_eq!(said, expected);
    }
}

#[tokio::test]
async fn missing_or_extra_field_is_named_in_error() {
    #[derive(Serialize)]
    struct Order {
        id: &'static str,
        lines: Vec<Line>,
    }
    #[derive(Serialize)]
    struct Line {
        article: &'static str,
        cent: i64,
    }
    #[derive(Serialize)]
    struct Flat {
        id: &'static str,
        #[serde(flatten)]
        rest: BTreeMap<&'static str, i64>,
    }
    let schema = |line: &str| {
        record(&format!(
            r#"{{"name": "id", "type": "string"}}, {{"name": "lines", "type": {{"type": "array",
            "items": {{"type": "record", "name": "Line", "fields": [{line}]}}}}}}"#
        ))
    };
    let order = || Order { id: "4111", lines: vec![Line { article: "widget", cent: 1 }] };
    let renamed =
        schema(r#"{"name": "article", "type": "string"}, {"name": "cents", "type": "long"}"#);
    assert_eq!(
        refused(&renamed, order()).await,
        "`lines[0].cent` is not a field of record shop.Line (fields: article, cents); rename it or \
         add `#[serde(skip)]`"
    );
    let more = schema(
        r#"{"name": "article", "type": "string"}, {"name": "note", "type": "string", "default": ""},
        {"name": "cents", "type": "long"}, {"name": "cent", "type": "long"}"#,
    );
    assert_eq!(
        refused(&more, order()).await,
        "`lines[0].cents` is missing: expected a long in record shop.Line; add the field to the \
         type or a default to the schema"
    );
    // A skipped field counts as missing.
    #[derive(Serialize)]
    struct Sparse {
        id: &'static str,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<&'static str>,
    }
    let sparse = || Sparse { id: "4111", note: None };
    let id_and = |note: &str| record(&format!(r#"{{"name": "id", "type": "string"}}, {note}"#));
    let defaulted = id_and(r#"{"name": "note", "type": ["null", "string"], "default": null}"#);
    assert_eq!(write(&defaulted, &sparse()).await, b"\x084111\x00"[..]);
    let without = id_and(r#"{"name": "note", "type": "string"}"#);
    assert!(
        refused(&without, sparse())
            .await
            .starts_with("`note` is missing: expected a string in record shop.T")
    );
    let other = id_and(r#"{"name": "notes", "type": "string", "default": ""}"#);
    assert!(refused(&other, sparse()).await.starts_with("`note` is not a field of record shop.T"));
    // Map keys are payload data and must not appear in errors.
    let flat = Flat { id: "o-1", rest: BTreeMap::from([("secret", 1)]) };
    let only_id = record(r#"{"name": "id", "type": "string"}"#);
    assert_eq!(
        refused(&only_id, flat).await,
        "a key of the payload is not a field of record shop.T (fields: id); rename it or add \
         `#[serde(skip)]`"
    );
    let missing = record(r#"{"name": "id", "type": "string"}, {"name": "no", "type": "long"}"#);
    let flat = Flat { id: "o-1", rest: BTreeMap::new() };
    assert!(
        refused(&missing, flat)
            .await
            .starts_with("`no` is missing: expected a long in record shop.T")
    );
}

#[tokio::test]
async fn encode_error_omits_payload_and_large_schema() {
    #[derive(Serialize)]
    struct Wide {
        somewhere: BTreeMap<&'static str, &'static str>,
        unknown: &'static str,
    }
    let fields: Vec<_> = (0..500)
        .map(|n| format!(r#"{{"name": "field_{n}", "type": "long", "doc": "a word about it"}}"#))
        .collect();
    let schema = record(&fields.join(", "));
    let secret = || BTreeMap::from([("4111", "4111")]);
    for said in [
        refused(&schema, Wide { somewhere: secret(), unknown: "4111" }).await,
        refused(&schema, secret()).await,
        refused(&schema, "4111").await,
    ] {
        assert!(!said.contains("4111") && !said.contains("a word"), "{said}");
    }
    // A long path is truncated at its start.
    let deep = format!(
        "{}{}{}",
        r#"{"type": "array", "items": "#.repeat(100),
        r#""long""#,
        "}".repeat(100)
    );
    let mut value = serde_json::json!("4111");
    for _ in 0..100 {
        value = serde_json::json!([value]);
    }
    let said = refused(&one(&deep), serde_json::json!({ "f": value })).await;
    assert!(said.starts_with("`…") && said.ends_with("[0]`: expected a long, found a string"));
}

#[tokio::test]
async fn custom_serialize_error_is_quoted_and_truncated() {
    struct Unwilling;
    impl Serialize for Unwilling {
        fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
            Err(S::Error::custom(format!("it is not for sale{}", "!".repeat(10_000))))
        }
    }
    let schema = one(r#""long""#);
    for said in [refused(&schema, Unwilling).await, refused(&schema, T { f: Unwilling }).await] {
        assert!(said.contains("it is not for sale!") && said.ends_with('…'), "{said}");
    }
}

#[tokio::test]
async fn dynamic_value_mismatch_is_named_in_error() {
    let schema = record(
        r#"{"name": "id", "type": "string"},
        {"name": "sizes", "type": {"type": "array", "items": ["null", "long"]}}"#,
    );
    let avro = Avro::fixed(&schema).unwrap().values();
    let record = |fields: Vec<(&str, Value)>| {
        Value::Record(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    };
    let text = || Value::String("4111".to_owned());
    let none = || Value::Array(Vec::new());
    for (value, fault) in [
        (Value::Int(4111), "the payload: expected record shop.T, found a `Value::Int`"),
        (
            record(vec![("id", Value::Int(4111)), ("sizes", none())]),
            "`id`: expected a string, found a `Value::Int`",
        ),
        (
            record(vec![("id", text()), ("sizes", Value::Array(vec![Value::Null, text()]))]),
            "`sizes[1]`: expected a union of null, long, found a `Value::String`",
        ),
        (
            record(vec![("id", text())]),
            "`sizes` is missing: expected an array in record shop.T; add the field",
        ),
        (
            record(vec![("id", text()), ("size", none())]),
            "`size` is not a field of record shop.T (fields: id, sizes)",
        ),
    ] {
        let error = avro.encode(&value).await.unwrap_err();
        assert!(error.source().is_none() && !error.to_string().contains("4111"), "{error:?}");
        let start = format!("cannot write the payload with schema shop.T: {fault}");
        assert!(error.to_string().starts_with(&start), "{error}");
    }
}

#[test]
fn invalid_schema_error_gives_location_and_fix() {
    let twice = record(r#"{"name": "a", "type": "int"}, {"name": "a", "type": "int"}"#);
    let no_type = record(r#"{"name": "a"}"#);
    let long = one(&format!("\"{}\"", "x".repeat(10_000)));
    for (text, parts) in [
        ("", ["invalid JSON", "at line 1 column 0"]),
        ("string", ["invalid JSON", "at line 1 column 1; pass the schema text"]),
        ("{\n \"type\": \"record\",\n}", ["invalid JSON", "at line 3 column 1"]),
        ("{}", ["invalid schema", "see the Avro specification"]),
        (&no_type, ["No `type` in record field", "see the Avro specification"]),
        (&twice, ["uplicate", "see the Avro specification"]),
        (&long, ["is not defined", "`Avro::combine`"]),
    ] {
        let error = Avro::fixed(text).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(error.source().is_none() && error.to_string().len() < 500, "{error}");
        let said = error.to_string();
        assert!(
            said.starts_with("cannot read an Avro schema: ")
                && parts.iter().all(|part| said.contains(part)),
            "{said}"
        );
    }
}

#[tokio::test]
async fn sequences_of_unknown_length_round_trip() {
    struct Evens(i64);
    impl Serialize for Evens {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_seq((0..self.0).filter(|n| n % 2 == 0))
        }
    }
    let schema = r#"{"type": "array", "items": "long"}"#;
    for end in [0, 1, 300] {
        let body = Avro::fixed(schema).unwrap().encode(&Evens(end)).await.unwrap();
        let expected: Vec<_> = (0..end).step_by(2).collect();
        assert_eq!(read::<Vec<i64>>(schema, body).await.unwrap(), expected);
    }
}
