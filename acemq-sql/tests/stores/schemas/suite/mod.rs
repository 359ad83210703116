//! Schema registry tests that apply to every database.

mod faults;
#[cfg(feature = "_all-tests")]
mod reading;
mod registering;
mod sharing;
mod tables;

use acemq::{
    Result,
    schema::{RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry},
};

use super::database::{self, Schemas};

const AVRO: SchemaFormat = SchemaFormat::Avro;

/// The id of a new schema, as the reference describes it.
fn id_of(definition: &str) -> u32 {
    let fingerprint = RegisteredSchema::fingerprint(definition);
    (1 << 30) + u32::from_str_radix(&fingerprint[..8], 16).unwrap() / 4
}

/// Another client's insert of a schema of the subject `s`. `id` and `time` are SQL.
fn insert_statement(id: &str, definition: &str, time: &str) -> String {
    let fingerprint = RegisteredSchema::fingerprint(definition);
    format!(
        "INSERT INTO acemq_schema_registry \
         (id, fingerprint, format, subject, definition, registered_at) \
         VALUES ({id}, '{fingerprint}', 'avro', 's', '{definition}', {time})"
    )
}

async fn avro(registry: &Schemas, subject: &str, definition: &str) -> Result<u32> {
    registry.register(subject, &AVRO, definition).await.map(SchemaId::get)
}

async fn known(registry: &Schemas, id: u32) -> Option<RegisteredSchema> {
    registry.by_id(SchemaId::new(id).unwrap()).await.unwrap()
}

async fn versions(registry: &Schemas, subject: &str) -> Vec<(u32, u32)> {
    let versions = registry.versions(subject).await.unwrap();
    versions.iter().map(|schema| (schema.id.get(), schema.version)).collect()
}
