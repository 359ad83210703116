#![no_main]

use std::sync::LazyLock;

use acemq::{
    codec::Avro,
    schema::{MemorySchemaRegistry, SchemaId},
};
use acemq_fuzz::{Tree, decode, encode, round_trip};
use libfuzzer_sys::fuzz_target;

/// A recursive schema with strings, maps, arrays and a union.
const SCHEMA: &str = r#"{"type": "record", "name": "Tree", "fields": [
    {"name": "name", "type": "string"}, {"name": "value", "type": ["null", "double"]},
    {"name": "sizes", "type": {"type": "map", "values": "long"}},
    {"name": "children", "type": {"type": "array", "items": "Tree"}}]}"#;
/// A reader schema, to exercise resolution.
const READER: &str = r#"{"type": "record", "name": "Tree", "fields": [
    {"name": "children", "type": {"type": "array", "items": "Tree"}},
    {"name": "sizes", "type": {"type": "map", "values": "double"}},
    {"name": "note", "type": "string", "default": "none"}]}"#;

/// Built once, because parsing a schema takes longer than decoding most bodies.
static CODECS: LazyLock<[Avro; 3]> = LazyLock::new(|| {
    let fixed = Avro::fixed(SCHEMA).expect("a schema");
    let resolved = fixed.clone().reader(READER).expect("schemas that can be resolved");
    let registered = Avro::registered(SCHEMA, MemorySchemaRegistry::new()).expect("a name");
    // Registers the schema.
    encode(&registered, &Tree::default()).expect("a registry in memory");
    [fixed, resolved, registered]
});

fuzz_target!(|body: &[u8]| {
    let [fixed, resolved, registered] = &*CODECS;
    round_trip(fixed, body);
    decode::<Tree, _>(resolved, body);
    round_trip(registered, body);
    // The fuzzer is unlikely to guess the ID.
    round_trip(registered, &[&[0], &SchemaId::of(SCHEMA).get().to_be_bytes()[..], body].concat());
});
