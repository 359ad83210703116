//! Looks up a message's idempotency keys, and finds out what a missing one proves.

use std::collections::BTreeSet;

use acemq::{inbox_key, topology::names::home_of};

use super::{broker::is_part_of, delivery::Inbox, tracer::Tracer};

const KEYS_PER_READ: usize = 1_000;
/// How many keys of a queue show how its consumer makes them.
const SAMPLED: usize = 50;

impl Tracer<'_> {
    /// Looks for the keys of a message in these queues.
    pub(super) async fn add_keys(&mut self, index: usize, queues: BTreeSet<String>) {
        let message = &mut self.messages[index];
        let Some(id) = message.id.clone() else { return };
        let queues = Vec::from_iter(queues);
        let mut keys = Vec::from_iter(queues.iter().map(|queue| inbox_key(queue, &id)));
        keys.push(id);
        for table in &self.sources.inboxes {
            for some in keys.chunks(KEYS_PER_READ) {
                for found in
                    self.coverage.ask(table, table.search.keys(some)).await.unwrap_or_default()
                {
                    match keys
                        .iter()
                        .position(|key| *key == found.key)
                        .and_then(|index| queues.get(index))
                    {
                        Some(queue) => _ = message.keys.insert(queue.clone(), found),
                        None => message.shared_key = Some(found),
                    }
                }
            }
        }
    }

    /// Looks for the keys that a message's replays have in failures queues, and keeps the newest.
    pub(super) async fn add_replay_keys(&mut self, index: usize) {
        let message = &mut self.messages[index];
        let Some(id) = message.id.clone() else { return };
        for (queue, subscription) in self.broker.failures_queues() {
            let is_routed = message.routes.iter().any(|it| it.queues.contains(subscription));
            if !is_routed && !message.may_be_anywhere() {
                continue;
            }
            let prefix = inbox_key(queue, &format!("{id}/"));
            for table in &self.sources.inboxes {
                let keys = self.coverage.ask(table, table.search.sample(&prefix, SAMPLED)).await;
                for key in keys.unwrap_or_default() {
                    // Any other key with this prefix belongs to a longer id.
                    let is_own = replayed_from(&key.key[prefix.len()..])
                        .and_then(home_of)
                        .is_some_and(|home| home == queue || is_part_of(home, subscription));
                    let known = message.keys.get(queue).map(|known| known.recorded_at);
                    if is_own && known < Some(key.recorded_at) {
                        message.keys.insert(queue.to_owned(), key);
                    }
                }
            }
        }
    }

    pub(super) async fn inbox_of(&mut self, queue: &str) -> Inbox {
        let prefix = inbox_key(queue, "");
        let mut sample = Vec::new();
        for table in &self.sources.inboxes {
            let keys = self.coverage.ask(table, table.search.sample(&prefix, SAMPLED)).await;
            let keys = keys.unwrap_or_default();
            let lags = !keys.is_empty() && self.coverage.replicas.contains(&table.database);
            if lags || self.coverage.has_failed(table) {
                return Inbox::Unreliable;
            }
            sample.extend(keys.into_iter().filter(|key| key.is_confirmed));
        }
        let retentions = sample
            .iter()
            .filter_map(|claim| claim.expires_at?.duration_since(claim.recorded_at?).ok());
        let Some(retention) = retentions.min() else { return Inbox::Unseen };
        // Only a key that is made of the message id has a tag. Older versions wrote none.
        if sample.iter().any(|key| key.tag.is_some()) {
            return Inbox::ById(retention);
        }
        let ids = Vec::from_iter(sample.iter().map(|claim| claim.key[prefix.len()..].to_owned()));
        if self.records_by_id(&ids).await.is_empty() {
            Inbox::Custom
        } else {
            Inbox::ById(retention)
        }
    }
}

/// Reads the end of a replay's key, which is `FROM/COUNT/TIME`.
fn replayed_from(suffix: &str) -> Option<&str> {
    let mut parts = suffix.rsplitn(3, '/');
    let has_numbers = parts.by_ref().take(2).all(|part| part.parse::<u64>().is_ok());
    parts.next().filter(|_| has_numbers)
}
