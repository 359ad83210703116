//! Two releases with different Avro schemas.

use acemq::{Avro, Decode, Encode as _, Encrypted, Keyring, MemorySchemaRegistry};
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
