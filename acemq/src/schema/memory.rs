//! The in-memory schema registry.

use std::sync::Arc;

use super::{RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry};
use crate::{
    error::{Error, ErrorKind, Result},
    util::sync::Mutex,
};

/// An in-memory schema registry, **for tests only**. Cheap to clone; clones share their schemas.
///
/// Its schemas are lost on exit, and another process cannot look them up. Creating one logs a
/// warning. In production, use `SqlSchemaRegistry` from `acemq-sql`.
#[derive(Clone, Debug)]
pub struct MemorySchemaRegistry(Arc<Mutex<Vec<RegisteredSchema>>>);

impl MemorySchemaRegistry {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        tracing::warn!(
            "the in-memory schema registry is for tests: its schemas are lost on exit, which \
             makes queued messages unreadable"
        );
        Self(Arc::default())
    }
}

impl Default for MemorySchemaRegistry {
    fn default() -> Self {
        Self::new()
    }
}

impl SchemaRegistry for MemorySchemaRegistry {
    async fn register(
        &self,
        subject: &str,
        format: &SchemaFormat,
        definition: &str,
    ) -> Result<SchemaId> {
        RegisteredSchema::check(subject, format, definition)?;
        let mut schemas = self.0.lock();
        if let Some(known) = schemas.iter().find(|known| known.definition == definition) {
            if known.format == *format {
                return Ok(known.id);
            }
            return Err(Error::new(
                ErrorKind::Config,
                format!(
                    "cannot register a schema of subject {subject:?} as {format}: already \
                     registered as {}, with id {}",
                    known.format, known.id
                ),
            ));
        }
        let id = SchemaId::of(definition);
        if schemas.iter().any(|known| known.id == id) {
            return Err(Error::new(
                ErrorKind::Config,
                format!(
                    "cannot register a schema of subject {subject:?}: another definition has its \
                     id {id}; add a space to this one, which changes its id"
                ),
            ));
        }
        let versions = schemas.iter().filter(|schema| schema.subject == subject).count();
        let version = u32::try_from(versions + 1).unwrap_or(u32::MAX);
        schemas.push(RegisteredSchema::new(id, subject, format.clone(), definition, version));
        Ok(id)
    }

    async fn by_id(&self, id: SchemaId) -> Result<Option<RegisteredSchema>> {
        Ok(self.0.lock().iter().find(|schema| schema.id == id).cloned())
    }

    async fn versions(&self, subject: &str) -> Result<Vec<RegisteredSchema>> {
        let schemas = self.0.lock();
        Ok(schemas.iter().filter(|schema| schema.subject == subject).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AVRO: SchemaFormat = SchemaFormat::Avro;

    #[tokio::test]
    async fn register_is_idempotent_and_versions_per_subject() {
        let registry = MemorySchemaRegistry::new();
        let first = registry.register("a", &AVRO, "1").await.unwrap();
        assert_eq!(first.get(), 1_524_739_228);
        assert_eq!(registry.clone().register("a", &AVRO, "1").await.unwrap(), first);
        assert_eq!(registry.register("b", &AVRO, "1").await.unwrap(), first);
        let second = registry.register("a", &AVRO, "2").await.unwrap();
        let other = registry.register("b", &AVRO, "3").await.unwrap();

        let versions = registry.versions("a").await.unwrap();
        assert_eq!(
            versions.iter().map(|schema| (schema.id, schema.version)).collect::<Vec<_>>(),
            [(first, 1), (second, 2)]
        );
        assert_eq!(registry.latest("a").await.unwrap().unwrap().id, second);
        assert_eq!(registry.by_id(other).await.unwrap().unwrap().version, 1);
        assert_eq!(registry.by_id(SchemaId::new(9).unwrap()).await.unwrap(), None);
        assert_eq!(registry.latest("c").await.unwrap(), None);
        assert!(registry.versions("c").await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn same_definition_in_other_format_is_rejected() {
        let registry = MemorySchemaRegistry::new();
        let id = registry.register("a", &AVRO, "{}").await.unwrap();
        let error = registry.register("a", &SchemaFormat::JsonSchema, "{}").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        let text = error.to_string();
        let known = format!("as avro, with id {id}");
        assert!(text.contains("as json-schema") && text.contains(&known), "{text}");
    }
}
