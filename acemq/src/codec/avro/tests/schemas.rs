//! Field defaults, and schemas that apache-avro's parser rejects.

use serde_json::json;

use super::*;

#[tokio::test]
async fn omitted_fields_get_their_defaults() {
    let duration = json!({"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"});
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2});
    for (of_type, default, expected) in [
        (decimal, "\0\u{c8}", &[4, 0, 200][..]),
        (json!(["bytes", "null"]), "\u{ff}", &[0, 2, 255]),
        (json!({"type": "fixed", "name": "F", "size": 1}), "\u{ff}", &[255]),
        (duration, &"\u{80}".repeat(12), &[128; 12]),
        (json!({"type": "string", "logicalType": "uuid"}), "", &[0]),
        (json!("double"), "NaN", &f64::NAN.to_le_bytes()),
        (json!("float"), "-Infinity", &f32::NEG_INFINITY.to_le_bytes()),
    ] {
        let schema = record(&json!({"name": "f", "type": of_type, "default": default}).to_string());
        let body = Avro::fixed(&schema).unwrap().encode(&json!({})).await.unwrap();
        assert_eq!(body, expected, "{schema}");
    }
}

#[tokio::test]
async fn hyphens_are_allowed_in_namespaces_and_aliases() {
    let writer = r#"{"type": "record", "name": "Old", "namespace": "my-shop.v1", "fields": [
        {"name": "next", "type": ["null", "my-shop.v1.Old"]}]}"#;
    let reader = r#"{"type": "record", "name": "New", "aliases": ["old-name", "my-shop.v1.Old"],
        "fields": [{"name": "next", "type": ["null", "New"], "aliases": ["the-next"]}]}"#;
    assert_eq!(Avro::fixed(writer).unwrap().definition.name(), "my-shop.v1.Old");
    let resolved = resolve_json(writer, reader, vec![2, 0]).await.unwrap();
    assert_eq!(resolved, json!({"next": {"next": null}}));
}

#[tokio::test]
async fn invalid_defaults_are_ignored_only_in_a_registry() {
    let schema = record(r#"{"name": "f", "type": "long", "default": null}"#);
    assert_eq!(Avro::fixed(&schema).unwrap_err().kind(), ErrorKind::Config);
    let registry = crate::schema::MemorySchemaRegistry::new();
    let id = registry.register("shop.T", &SchemaFormat::Avro, &schema).await.unwrap();
    let body = [&frame::of_schema(id.get())[..], &[2]].concat();
    let value = as_json(&AvroReader::new(registry).values(), body, REGISTERED).await.unwrap();
    assert_eq!(value, json!({"f": 1}));
}

#[tokio::test]
async fn attributes_of_the_wrong_type_are_ignored() {
    let schema = json!({"type": "record", "name": "T", "namespace": 1, "doc": null, "aliases": null,
        "fields": [null, {"name": "f", "type": "int", "doc": ["a"], "aliases": [null, "g"]}]});
    let resolved = resolve_json(&schema.to_string(), &one(r#""int""#), vec![2]).await.unwrap();
    assert_eq!(resolved, json!({"f": 1}));
    let writer = record(r#"{"name": "g", "type": "int"}"#);
    let resolved = resolve_json(&writer, &schema.to_string(), vec![2]).await.unwrap();
    assert_eq!(resolved, json!({"f": 1}));
}

#[tokio::test]
async fn decimal_without_bytes_is_zero() {
    let avro = Avro::fixed(r#"{"type": "bytes", "logicalType": "decimal", "precision": 9}"#);
    let read = avro.unwrap().values().decode(vec![0].into(), FIXED).await.unwrap();
    assert_eq!(read, Value::Decimal(apache_avro::Decimal::new([0]).unwrap()));
}

#[test]
fn default_of_a_fixed_may_be_a_placeholder_at_any_depth() {
    let digest = json!({"type": "fixed", "name": "Digest", "size": 4});
    let signed = json!({"type": "record", "name": "S", "fields": [{"name": "d", "type": digest}]});
    let parse = |of_type: &Json, default: Json| {
        Avro::fixed(&record(&json!({"name": "f", "type": of_type, "default": default}).to_string()))
    };
    parse(&json!([digest, "null"]), json!("")).unwrap();
    parse(&json!({"type": "array", "items": digest}), json!([""])).unwrap();
    parse(&signed, json!({"d": ""})).unwrap();
    assert_eq!(parse(&signed, json!({"d": 1})).unwrap_err().kind(), ErrorKind::Config);
}
