//! Avro bodies as JSON, with the schemas in the registries of the given databases.
//!
//! A body names its schema by id. A [`Registry`] looks the id up in every database, and remembers
//! the result for one operation. If the registries disagree about an id, the body is not decoded,
//! because a wrong schema can decode without an error.

mod json;

use std::{collections::HashMap, time::Duration};

use acemq::{
    ErrorKind,
    codec::{AvroReader, Decode},
    schema::{SchemaId, SchemaRegistry as _, SharedSchemaRegistry},
};
use acemq_sql::SqlSchemaRegistry;
use clap::Args;
use tokio::{sync::Mutex, time::timeout};

use self::json::Json;
use crate::{
    database::{Database, on_database},
    failure::Result,
    search::unwrapped,
    store::without_ddl,
};

pub(crate) const CONTENT_TYPE: &str = "application/vnd.acemq.avro";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The most bytes that are decompressed and decoded.
const MAX_BODY: usize = 16 * 1024 * 1024;

/// An Avro body as JSON, or why it was not decoded.
pub(crate) type AvroText = std::result::Result<String, String>;
type Lookup<T> = std::result::Result<T, String>;

// Not a doc comment, because clap would use it as each command's help.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Database")]
pub(crate) struct RegistryArguments {
    /// Schema registry table, for Avro bodies [default: acemq_schema_registry, if it exists]
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    registry_table: Option<String>,
}

/// The registries of some databases. It also remembers failures, so create one per operation.
pub(crate) struct Registry {
    tables: Vec<SharedSchemaRegistry>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    readers: HashMap<SchemaId, Lookup<AvroReader>>,
    /// Why a database did not answer. Each further lookup would wait for the same timeout.
    outage: Option<String>,
}

impl RegistryArguments {
    pub(crate) fn is_given(&self) -> bool {
        self.registry_table.is_some()
    }

    /// Does not connect. Fails for an invalid table name.
    pub(crate) fn open<'a>(
        &self,
        databases: impl IntoIterator<Item = &'a Database>,
    ) -> Result<Registry> {
        let mut tables = Vec::new();
        for database in databases {
            tables.push(on_database!(database, pool => {
                let registry = SqlSchemaRegistry::new(pool.clone());
                SharedSchemaRegistry::new(match &self.registry_table {
                    None => registry,
                    Some(name) => match name.split_once('.') {
                        Some((schema, table)) => registry.schema(schema)?.table(table)?,
                        None => registry.table(name)?,
                    },
                })
            }));
        }
        Ok(Registry { tables, known: Mutex::default() })
    }
}

/// Whether a body with this content type names a schema in a registry.
pub(crate) fn is_registered(content_type: Option<&str>) -> bool {
    content_type.is_some_and(|content_type| content_type.starts_with(CONTENT_TYPE))
}

impl Registry {
    /// `None` unless the body is Avro with a schema id, possibly compressed or in an inline claim
    /// check.
    pub(crate) async fn decode(&self, content_type: Option<&str>, body: &[u8]) -> Option<AvroText> {
        if !is_registered(content_type) {
            return None;
        }
        let (body, is_partial) = unwrapped(body, MAX_BODY);
        let id = AvroReader::schema_id_of(&body)?;
        if is_partial {
            return Some(Err("the body is larger than 16 MiB".to_owned()));
        }
        let decoded = async {
            let reader = self.reader(id).await?;
            let decoded = Decode::<Json>::decode(&reader, body.into(), content_type);
            Ok(bounded(decoded).await?.map_err(|error| error.to_string())?.0)
        };
        Some(decoded.await)
    }

    async fn reader(&self, id: SchemaId) -> Lookup<AvroReader> {
        let mut known = self.known.lock().await;
        if let Some(reader) = known.readers.get(&id) {
            return reader.clone();
        }
        if let Some(outage) = &known.outage {
            return Err(outage.clone());
        }
        let found =
            self.definitions(id).await.inspect_err(|error| known.outage = Some(error.clone()))?;
        let reader = match found.split_first() {
            None if self.tables.is_empty() => {
                Err("no database was given; set ACEMQ_DATABASE_URL to that of the registry".into())
            }
            None => Err(format!(
                "no registry has schema {id}; check the database URL and --registry-table"
            )),
            // Java and acemq 0.1 count ids from 1, and a wrong schema can decode without an error.
            Some(((_, first), others)) if others.iter().any(|(_, other)| other != first) => {
                Err(format!("the registries disagree on schema {id}; give only the publisher's"))
            }
            Some(((table, _), _)) => Ok(AvroReader::new((*table).clone())),
        };
        known.readers.entry(id).or_insert(reader).clone()
    }

    async fn definitions(&self, id: SchemaId) -> Lookup<Vec<(&SharedSchemaRegistry, String)>> {
        let mut found = Vec::new();
        for table in &self.tables {
            match bounded(table.by_id(id)).await? {
                Ok(schema) => found.extend(schema.map(|schema| (table, schema.definition))),
                // Most services have no registry.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    return Err(without_ddl(&error));
                }
            }
        }
        Ok(found)
    }
}

async fn bounded<T>(call: impl Future<Output = T>) -> Lookup<T> {
    let late = |_| format!("the registry did not respond within {LOOKUP_TIMEOUT:?}");
    timeout(LOOKUP_TIMEOUT, call).await.map_err(late)
}
