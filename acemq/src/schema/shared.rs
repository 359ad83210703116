//! A type-erased, caching registry.

use std::{fmt, sync::Arc};

use super::{RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry, cache::SingleFlightCache};
use crate::{error::Result, util::erased_trait};

erased_trait! {
    trait ErasedSchemaRegistry for SchemaRegistry {
        async fn register(&self, subject: &'a str, format: &'a SchemaFormat, definition: &'a str)
            -> Result<SchemaId>;
        async fn by_id(&self, id: SchemaId) -> Result<Option<RegisteredSchema>>;
        async fn versions(&self, subject: &'a str) -> Result<Vec<RegisteredSchema>>;
        async fn latest(&self, subject: &'a str) -> Result<Option<RegisteredSchema>>;
    }
}

/// A caching wrapper for a registry that is selected at run time or shared by several codecs. Cheap
/// to clone; clones share the cache.
///
/// Each schema is registered once and each ID looked up once, even under concurrent calls. Misses,
/// errors and a subject's versions are not cached.
///
/// ```
/// use acemq::schema::{MemorySchemaRegistry, SharedSchemaRegistry};
///
/// let registry = SharedSchemaRegistry::new(MemorySchemaRegistry::new());
/// let same = registry.clone();
/// # drop((registry, same));
/// ```
#[derive(Clone)]
pub struct SharedSchemaRegistry(Arc<Memory>);

struct Memory {
    registry: Arc<dyn ErasedSchemaRegistry>,
    ids: SingleFlightCache<(String, SchemaFormat, String), SchemaId>,
    schemas: SingleFlightCache<SchemaId, RegisteredSchema>,
}

impl SharedSchemaRegistry {
    /// Wraps a registry.
    pub fn new(registry: impl SchemaRegistry) -> Self {
        let registry = Arc::new(registry);
        Self(Arc::new(Memory {
            registry,
            ids: SingleFlightCache::new(),
            schemas: SingleFlightCache::new(),
        }))
    }
}

impl fmt::Debug for SharedSchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedSchemaRegistry")
    }
}

impl SchemaRegistry for SharedSchemaRegistry {
    async fn register(
        &self,
        subject: &str,
        format: &SchemaFormat,
        definition: &str,
    ) -> Result<SchemaId> {
        let schema = (subject.to_owned(), format.clone(), definition.to_owned());
        let registry = Arc::clone(&self.0.registry);
        let offered = schema.clone();
        let ask = || async move {
            let (subject, format, definition) = offered;
            registry.register(&subject, &format, &definition).await.map(Some)
        };
        match self.0.ids.get(schema, ask).await? {
            Some(id) => Ok(id),
            None => self.0.registry.register(subject, format, definition).await,
        }
    }

    async fn by_id(&self, id: SchemaId) -> Result<Option<RegisteredSchema>> {
        let registry = Arc::clone(&self.0.registry);
        self.0.schemas.get(id, || async move { registry.by_id(id).await }).await
    }

    async fn versions(&self, subject: &str) -> Result<Vec<RegisteredSchema>> {
        self.0.registry.versions(subject).await
    }

    async fn latest(&self, subject: &str) -> Result<Option<RegisteredSchema>> {
        self.0.registry.latest(subject).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    // Without the object-safe twin, whose methods have the same names.
    use super::{
        Arc, RegisteredSchema, SchemaFormat, SchemaId, SchemaRegistry, SharedSchemaRegistry,
    };
    use crate::{error::Result, schema::MemorySchemaRegistry};

    /// Counts what it is asked.
    struct Counting(MemorySchemaRegistry, Arc<AtomicU32>);

    impl Counting {
        fn asked(&self) -> &MemorySchemaRegistry {
            self.1.fetch_add(1, Ordering::Relaxed);
            &self.0
        }
    }

    impl SchemaRegistry for Counting {
        async fn register(
            &self,
            subject: &str,
            format: &SchemaFormat,
            definition: &str,
        ) -> Result<SchemaId> {
            self.asked().register(subject, format, definition).await
        }

        async fn by_id(&self, id: SchemaId) -> Result<Option<RegisteredSchema>> {
            self.asked().by_id(id).await
        }

        async fn versions(&self, subject: &str) -> Result<Vec<RegisteredSchema>> {
            self.asked().versions(subject).await
        }
    }

    #[tokio::test]
    async fn shared_registry_caches_only_immutable_lookups() {
        let count = Arc::new(AtomicU32::new(0));
        let registry = Counting(MemorySchemaRegistry::new(), Arc::clone(&count));
        let shared = SharedSchemaRegistry::new(registry);
        let asked = || count.swap(0, Ordering::Relaxed);
        let register = async |definition: &str| {
            shared.clone().register("s", &SchemaFormat::Avro, definition).await.unwrap()
        };
        let unknown = SchemaId::of("2");
        for _ in 0..3 {
            assert_eq!(shared.by_id(unknown).await.unwrap(), None);
        }
        assert_eq!(asked(), 3);
        for _ in 0..3 {
            assert_eq!((register("1").await, register("2").await), (SchemaId::of("1"), unknown));
            assert_eq!(shared.by_id(unknown).await.unwrap().unwrap().definition, "2");
        }
        assert_eq!(asked(), 3);
        for _ in 0..3 {
            assert_eq!(shared.latest("s").await.unwrap().unwrap().version, 2);
            assert_eq!(shared.versions("s").await.unwrap().len(), 2);
        }
        assert_eq!(asked(), 6);
    }
}
