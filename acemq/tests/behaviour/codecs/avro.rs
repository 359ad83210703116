//! Avro schemas that differ between releases, or span several files.

use std::collections::BTreeMap;

use acemq::{
    ErrorKind,
    codec::{Avro, AvroReader, Decode, Encode as _},
    encryption::{Encrypted, Keyring},
    schema::MemorySchemaRegistry,
};
use serde::{Deserialize, Serialize};

const ID: &str = r#"{"name": "id", "type": "long"}"#;
const NOTE: &str = r#"{"name": "note", "type": ["string", "null"], "default": "none"}"#;
const RESTRICTED: &str = r#"{"name": "restricted", "type": "boolean", "default": true}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Bare {
    id: i64,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Noted {
    id: i64,
    note: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Restricted {
    id: i64,
    restricted: bool,
}

fn release(registry: &MemorySchemaRegistry, fields: &[&str]) -> Avro {
    let fields = fields.join(",");
    let schema = format!(r#"{{"type": "record", "name": "Doc", "fields": [{fields}]}}"#);
    Avro::registered(&schema, registry.clone()).unwrap()
}

async fn pass<T>(payload: impl Serialize + Sync, from: &Avro, to: &impl Decode<T>) -> T {
    to.decode(from.encode(&payload).await.unwrap(), to.native_type()).await.unwrap()
}

#[tokio::test]
async fn field_added_with_default_is_read_in_both_directions() {
    let registry = MemorySchemaRegistry::new();
    let (old, new) = (release(&registry, &[ID]), release(&registry, &[ID, RESTRICTED]));
    let read: Restricted = pass(Bare { id: 1 }, &old, &new).await;
    assert_eq!(read, Restricted { id: 1, restricted: true });
    assert_eq!(pass::<Bare>(read, &new, &old).await, Bare { id: 1 });
}

#[tokio::test]
async fn optional_field_added_with_default_gets_it_instead_of_none() {
    let registry = MemorySchemaRegistry::new();
    let (old, new) = (release(&registry, &[ID]), release(&registry, &[ID, NOTE]));
    let read: Noted = pass(Bare { id: 1 }, &old, &new).await;
    assert_eq!(read.note.as_deref(), Some("none"));
}

#[tokio::test]
async fn field_replaced_by_one_with_default_is_read_in_both_directions() {
    let registry = MemorySchemaRegistry::new();
    let (old, new) = (release(&registry, &[ID, NOTE]), release(&registry, &[ID, RESTRICTED]));
    let read: Restricted = pass(Noted { id: 1, note: None }, &old, &new).await;
    assert!(read.restricted);
    assert_eq!(pass::<Noted>(read, &new, &old).await.id, 1);
}

#[tokio::test]
async fn field_that_own_schema_lacks_still_reaches_type_that_has_it() {
    let registry = MemorySchemaRegistry::new();
    let (old, new) = (release(&registry, &[ID]), release(&registry, &[ID, NOTE]));
    let noted = Noted { id: 1, note: Some("urgent".to_owned()) };
    assert_eq!(pass::<Noted>(&noted, &new, &old).await, noted);
}

#[tokio::test]
async fn new_symbol_and_renamed_field_are_read_through_default_and_alias() {
    #[derive(Serialize)]
    enum NewState {
        Archived,
    }
    #[derive(Serialize)]
    struct New {
        status: NewState,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    enum OldState {
        Other,
    }
    #[derive(Deserialize)]
    struct Old {
        state: OldState,
    }
    let field = |names: &str, symbols: &str| {
        format!(
            r#"{{{names}, "type": {{"type": "enum", "name": "S", "symbols": {symbols}, "default": "Other"}}}}"#
        )
    };
    let registry = MemorySchemaRegistry::new();
    let old = field(r#""name": "state", "aliases": ["status"]"#, r#"["Other"]"#);
    let new = field(r#""name": "status""#, r#"["Other", "Archived"]"#);
    let (old, new) = (release(&registry, &[&old]), release(&registry, &[&new]));
    let read: Old = pass(New { status: NewState::Archived }, &new, &old).await;
    assert_eq!(read.state, OldState::Other);
}

#[tokio::test]
async fn schema_error_inside_encryption_names_field() {
    let (registry, keys) = (MemorySchemaRegistry::new(), Keyring::new("k", [1; 32]).unwrap());
    let old = Encrypted::new(release(&registry, &[ID]), keys.clone());
    let new = release(&registry, &[ID, r#"{"name": "restricted", "type": "boolean"}"#]);
    let body = old.encode(&Bare { id: 4111 }).await.unwrap();
    let read = Decode::<Restricted>::decode(&Encrypted::new(new, keys), body, None).await;
    let text = read.unwrap_err().to_string();
    assert!(text.contains("restricted") && !text.contains("4111"), "{text}");
}

const ORDER: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "to", "type": "geo.Address"},
    {"name": "earlier", "type": {"type": "array", "items": ["null", {"type": "geo.Address"}]}},
    {"name": "country", "type": "geo.Country", "default": "PE"},
    {"name": "size", "type": "Size"},
    {"name": "sizes", "type": {"type": "map", "values": "Size"}}]}"#;
const ADDRESS: &str = r#"{"type": "record", "name": "geo.Address", "fields": [
    {"name": "country", "type": "Country"},
    {"name": "next", "type": ["null", "Address"]}]}"#;
/// Only the type inside it is used.
const REGION: &str = r#"[{"type": "record", "name": "Region", "namespace": "geo", "fields": [
    {"name": "unused", "type": "Nowhere"},
    {"name": "of", "type": {"type": "enum", "name": "Country", "symbols": ["NO", "PE"]}}]}]"#;
const SIZE: &str = r#"{"type": "enum", "name": "Size", "symbols": ["S", "M"]}"#;

#[tokio::test]
async fn schema_with_types_of_other_files_is_read_from_registry_alone() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Country {
        NO,
        PE,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Size {
        S,
        M,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Address {
        country: Country,
        next: Option<Box<Self>>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        to: Address,
        earlier: Vec<Option<Address>>,
        country: Country,
        size: Size,
        sizes: BTreeMap<String, Size>,
    }

    let schema = Avro::combine(ORDER, &[ADDRESS, REGION, SIZE]).unwrap();
    assert_eq!(schema, Avro::combine(ORDER, &[SIZE, ORDER, REGION, SIZE, ADDRESS, ID]).unwrap());
    assert_eq!(Avro::combine(SIZE, &[ADDRESS]).unwrap(), SIZE);

    let oslo = || Address { country: Country::NO, next: None };
    let order = Order {
        to: Address { country: Country::PE, next: Some(Box::new(oslo())) },
        earlier: vec![None, Some(oslo())],
        country: Country::NO,
        size: Size::M,
        sizes: BTreeMap::from([("hat".to_owned(), Size::S)]),
    };
    let registry = MemorySchemaRegistry::new();
    let body = Avro::registered(&schema, registry.clone()).unwrap().encode(&order).await.unwrap();
    let reader = AvroReader::new(registry);
    let read: Order = reader.decode(body, Some("application/vnd.acemq.avro")).await.unwrap();
    assert_eq!(read, order);
}

#[test]
fn missing_or_ambiguous_avro_type_is_named_with_fix() {
    let other_size = SIZE.replace('M', "L");
    let link = |number: u32| {
        let field = format!(r#"{{"name": "next", "type": "T{}"}}"#, number + 1);
        format!(r#"{{"type": "record", "name": "T{number}", "fields": [{field}]}}"#)
    };
    let chain = format!("[{}]", Vec::from_iter((0..10_000).map(link)).join(","));
    for (error, parts) in [
        (Avro::fixed(ORDER).unwrap_err(), ["\"geo.Address\" is not defined", "`Avro::combine`"]),
        (Avro::combine(ORDER, &[ADDRESS]).unwrap_err(), ["\"geo.Country\"", "add the file"]),
        (Avro::combine(r#""geo.Size""#, &[SIZE]).unwrap_err(), ["\"geo.Size\"", "not defined"]),
        (Avro::combine(r#""Size""#, &[SIZE, &other_size]).unwrap_err(), ["\"Size\"", "but one"]),
        (Avro::combine(SIZE, &[SIZE, "{"]).unwrap_err(), ["other schema 2", "invalid JSON"]),
        (Avro::combine(r#""T0""#, &[&chain]).unwrap_err(), ["nested", "128"]),
    ] {
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(parts.iter().all(|part| error.to_string().contains(part)), "{error}");
    }
}

#[tokio::test]
async fn comments_are_accepted_and_not_registered() {
    let schema = r#"/* Licence: "Apache" * 2.0 */
        // An order. /*
        {"type": "record", "name": "Order", "doc": "a \" // b /* c */ \\", /**/
         "fields": [{"name": "id", "type": "long"}]} // the end"#;
    let registry = MemorySchemaRegistry::new();
    let avro = Avro::registered(schema, registry.clone()).unwrap();
    let body = avro.encode(&Bare { id: 7 }).await.unwrap();
    assert_eq!(Decode::<Bare>::decode(&avro, body, None).await.unwrap(), Bare { id: 7 });
    // Earlier releases and other languages read the registry, and know no comments.
    let stored = acemq::schema::SchemaRegistry::latest(&registry, "Order").await.unwrap().unwrap();
    let stored: serde_json::Value = serde_json::from_str(&stored.definition).unwrap();
    assert_eq!(stored["doc"], r#"a " // b /* c */ \"#);

    let size = r#"/* ä */ {"type": "enum", "name": "Size", "symbols": ["S"]}"#;
    Avro::combine("[\"null\", /* of another file */ \"Size\"]", &[size]).unwrap();
    for (broken, position) in [("/* a\n */ {,", "line 2 column 6"), ("\"int\" /*/", "column 7")] {
        let error = Avro::fixed(broken).unwrap_err();
        assert!(error.to_string().contains(position), "{error}");
    }
}
