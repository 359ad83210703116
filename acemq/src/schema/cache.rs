//! A single-flight cache of immutable values.

use std::{collections::HashMap, hash::Hash, sync::Arc};

use futures_util::future::{FutureExt, Shared, WeakShared};

use crate::{
    error::{Error, Result},
    util::{BoxFuture, sync::Mutex},
};

/// Caches values forever, but not misses or errors. Concurrent lookups of one key share a single
/// result, including an error.
pub(super) struct SingleFlightCache<K, V>(Mutex<HashMap<K, State<V>>>);

type Lookup<V> = BoxFuture<'static, Result<Option<V>, Arc<Error>>>;

enum State<V> {
    Ready(V),
    /// Weak, so the lookup is cancelled when its last waiter is dropped.
    Pending(WeakShared<Lookup<V>>),
}

impl<K: Eq + Hash + Clone, V: Clone + Send + 'static> SingleFlightCache<K, V> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(HashMap::new()))
    }

    pub(super) async fn get<F>(&self, key: K, load: impl FnOnce() -> F) -> Result<Option<V>>
    where
        F: Future<Output = Result<Option<V>>> + Send + 'static,
    {
        let lookup = match self.cached_or_pending(&key, load) {
            Ok(value) => return Ok(Some(value)),
            Err(lookup) => lookup,
        };
        let waiter = Waiter { cache: self, key, lookup };
        match waiter.lookup.clone().await {
            Ok(Some(value)) => {
                self.0.lock().insert(waiter.key.clone(), State::Ready(value.clone()));
                Ok(Some(value))
            }
            Ok(None) => Ok(None),
            Err(error) => Err(error.duplicate()),
        }
    }

    fn cached_or_pending<F>(
        &self,
        key: &K,
        load: impl FnOnce() -> F,
    ) -> Result<V, Shared<Lookup<V>>>
    where
        F: Future<Output = Result<Option<V>>> + Send + 'static,
    {
        let mut entries = self.0.lock();
        match entries.get(key) {
            Some(State::Ready(value)) => return Ok(value.clone()),
            Some(State::Pending(lookup)) => {
                if let Some(lookup) = lookup.upgrade() {
                    return Err(lookup);
                }
            }
            None => {}
        }
        let lookup: Lookup<V> = Box::pin(load().map(|result| result.map_err(Arc::new)));
        let lookup = lookup.shared();
        if let Some(weak) = lookup.downgrade() {
            entries.insert(key.clone(), State::Pending(weak));
        }
        Err(lookup)
    }
}

/// Removes the pending entry on drop. Otherwise a flood of unknown keys would exhaust memory.
struct Waiter<'a, K: Eq + Hash + Clone, V: Clone + Send + 'static> {
    cache: &'a SingleFlightCache<K, V>,
    key: K,
    lookup: Shared<Lookup<V>>,
}

impl<K: Eq + Hash + Clone, V: Clone + Send + 'static> Drop for Waiter<'_, K, V> {
    fn drop(&mut self) {
        let mut entries = self.cache.0.lock();
        // If other waiters remain, a later caller starts a second lookup. That is harmless, because
        // values are immutable.
        if matches!(entries.get(&self.key), Some(State::Pending(_))) {
            entries.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::sync::Notify;

    use super::*;
    use crate::error::ErrorKind;

    #[tokio::test]
    async fn once_caches_hits_but_not_misses_or_errors() {
        let cache = SingleFlightCache::new();
        let failure = || Error::new(ErrorKind::Store, "away");
        let failed = cache.get(1, || async move { Err::<Option<u8>, _>(failure()) }).await;
        assert!(failed.unwrap_err().is_transient());
        assert_eq!(cache.get(1, || async { Ok(None) }).await.unwrap(), None);
        assert!(cache.0.lock().is_empty());
        assert_eq!(cache.get(1, || async { Ok(Some(7)) }).await.unwrap(), Some(7));
        let kept = cache.get(1, || async { Ok(Some(8)) }).await.unwrap();
        assert_eq!(kept, Some(7));
    }

    #[tokio::test]
    async fn once_error_keeps_message_and_source() {
        let cache = SingleFlightCache::new();
        let failure = || Error::new(ErrorKind::Store, "away").with_source("pulled out");
        let failed = cache.get(1, || async move { Err::<Option<u8>, _>(failure()) }).await;
        let error = failed.unwrap_err();
        let cause = std::error::Error::source(&error).unwrap();
        assert_eq!((error.to_string(), cause.to_string()), ("away".into(), "pulled out".into()));
    }

    #[tokio::test]
    async fn concurrent_lookups_share_one_call() {
        let cache = Arc::new(SingleFlightCache::<u8, u32>::new());
        let asked = Arc::new(AtomicU32::new(0));
        let answer = Arc::new(Notify::new());
        let mut waiting = tokio::task::JoinSet::new();
        for _ in 0..20 {
            let cache = Arc::clone(&cache);
            let asked = Arc::clone(&asked);
            let answer = Arc::clone(&answer);
            waiting.spawn(async move {
                let load = || async move {
                    answer.notified().await;
                    Ok(Some(asked.fetch_add(1, Ordering::Relaxed)))
                };
                cache.get(1, load).await.unwrap()
            });
        }
        tokio::task::yield_now().await;
        answer.notify_one();
        assert_eq!(waiting.join_all().await, [Some(0); 20]);
        assert_eq!(asked.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn abandoned_lookup_is_dropped_and_restarted() {
        let cache = SingleFlightCache::new();
        let forever = cache.get(1, std::future::pending);
        assert_eq!(forever.now_or_never().map(Result::unwrap), None);
        assert!(cache.0.lock().is_empty());
        assert_eq!(cache.get(1, || async { Ok(Some(7)) }).await.unwrap(), Some(7));
    }
}
