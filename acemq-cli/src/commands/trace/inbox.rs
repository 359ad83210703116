//! Looks up a message's idempotency keys, and finds out what a missing one proves.

use std::{collections::BTreeSet, time::Duration};

use aws_lc_rs::digest::{SHA256, digest};

use super::tracer::Tracer;

/// A consumer hashes a longer key.
const MAX_KEY: usize = 255;
const KEYS_PER_READ: usize = 1_000;
/// How many keys of a queue show how its consumer makes them.
const SAMPLED: usize = 50;

/// How a queue's consumer records what it has handled.
#[derive(Clone, Copy)]
pub(super) enum Inbox {
    /// By message id, for this long.
    ById(Duration),
    /// By keys that are not known to be message ids.
    Custom,
    /// No given table has a key of the queue.
    Unseen,
    /// A table that may have its keys has failed.
    Failed,
}

impl Tracer<'_> {
    /// Looks for the keys of a message in its bound queues and in `others`.
    pub(super) async fn add_keys(&mut self, index: usize, others: BTreeSet<String>) {
        let message = &mut self.messages[index];
        let Some(id) = message.id.clone() else { return };
        let queues =
            Vec::from_iter(others.into_iter().chain(message.routes.clone().unwrap_or_default()));
        let mut keys = Vec::from_iter(queues.iter().map(|queue| key(queue, &id)));
        keys.push(id);
        for table in &self.sources.inboxes {
            for some in keys.chunks(KEYS_PER_READ) {
                for found in
                    self.coverage.ask(table, table.search.keys(some)).await.unwrap_or_default()
                {
                    match keys
                        .iter()
                        .position(|key| *key == found.key)
                        .and_then(|it| queues.get(it))
                    {
                        Some(queue) => _ = message.keys.insert(queue.clone(), found),
                        None => message.shared_key = Some(found),
                    }
                }
            }
        }
    }

    pub(super) async fn inbox_of(&mut self, queue: &str) -> Inbox {
        let (prefix, mut sample) = (format!("{queue}/"), Vec::new());
        for table in &self.sources.inboxes {
            let keys = self.coverage.ask(table, table.search.sample(&prefix, SAMPLED)).await;
            sample.extend(keys.unwrap_or_default().into_iter().filter(|key| key.is_confirmed));
        }
        if self.sources.inboxes.iter().any(|table| self.coverage.has_failed(table)) {
            return Inbox::Failed;
        }
        let retentions =
            sample.iter().filter_map(|it| it.expires_at?.duration_since(it.recorded_at?).ok());
        let Some(retention) = retentions.min() else { return Inbox::Unseen };
        // Only a key that is made of the message id has a type. Older versions wrote none.
        if sample.iter().any(|key| key.message_type.is_some()) {
            return Inbox::ById(retention);
        }
        let ids = Vec::from_iter(sample.iter().map(|it| it.key[prefix.len()..].to_owned()));
        if self.records_by_id(&ids).await.is_empty() {
            Inbox::Custom
        } else {
            Inbox::ById(retention)
        }
    }
}

/// The default key of a consumer.
fn key(queue: &str, id: &str) -> String {
    let key = format!("{queue}/{id}");
    if key.len() <= MAX_KEY && !key.contains('\0') {
        return key;
    }
    digest(&SHA256, key.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
