//! Records the partition count in a marker queue, so that the broker rejects a concurrent
//! declaration with another count.

use super::Partitions;
use crate::{
    error::{Conflict, Error, ErrorKind, Result},
    topology::{DEAD_LETTER_EXCHANGE, Missing, Queue, QueueFacts},
};

/// The queue argument that stores the count. Every queue type and broker version compares it on
/// redeclaration, and it has no effect on an empty queue.
const COUNT_ARGUMENT: &str = "x-dead-letter-routing-key";

impl Partitions {
    pub(super) fn marker(&self) -> String {
        format!("{}.partitions", self.name)
    }

    /// Declares the marker queue, or fails if the existing count differs. Call it before declaring
    /// any partition.
    pub(super) async fn declare_count_marker(&self, missing: &mut Missing) -> Result<()> {
        let marker = self.marker();
        // Other libraries declare no marker, so check the partitions themselves. If a marker
        // appears meanwhile, a declaration is in progress and the marker decides.
        if !self.exists(&marker).await?
            && let Err(conflict) = self.exist().await
            && !self.exists(&marker).await?
        {
            return Err(conflict);
        }
        // A quorum queue like the partitions, so that it is available whenever they are.
        let queue = Queue::new(&*marker)
            .argument("x-dead-letter-exchange", DEAD_LETTER_EXCHANGE)
            .argument(COUNT_ARGUMENT, self.count.to_string());
        let declared = missing.provide(&self.client, &queue.into()).await;
        declared.map_err(|error| match error.conflict() {
            Some(conflict) if conflict.argument == COUNT_ARGUMENT => {
                let existing = &conflict.existing;
                let found = format!("according to queue {marker:?} there are {existing}");
                self.count_conflict(&found, &format!("use {existing}"), existing)
            }
            _ => error,
        })
    }

    /// Returns whether the partitions exist. Fails if their count differs.
    pub(super) async fn exist(&self) -> Result<bool> {
        let first = self.partition_exists(0).await?;
        let last = self.partition_exists(self.count - 1).await?;
        if first && !last {
            return self.fail_with_existing_count().await;
        }
        self.check_no_extra_partitions().await?;
        Ok(first)
    }

    /// Fails if a partition beyond the count exists. Another library may have declared one
    /// concurrently.
    pub(super) async fn check_no_extra_partitions(&self) -> Result<()> {
        if self.partition_exists(self.count).await? {
            self.fail_with_existing_count().await?;
        }
        Ok(())
    }

    async fn partition_exists(&self, partition: u32) -> Result<bool> {
        self.exists(&self.queue(partition)).await
    }

    async fn exists(&self, queue: &str) -> Result<bool> {
        QueueFacts::exists(&*self.client.consuming_link().await?, queue).await
    }

    async fn fail_with_existing_count(&self) -> Result<bool> {
        let mut existing = 0;
        while self.partition_exists(existing).await? {
            existing += 1;
        }
        Err(if existing == 0 {
            // Partition 0 is declared last, so the real count is still unknown.
            let more = format!("more than {}", self.count);
            let found = format!("there are {more}, of which the first is missing");
            self.count_conflict(&found, "use the original count", &more)
        } else {
            let found = format!("there are {existing}");
            self.count_conflict(&found, &format!("use {existing}"), &existing.to_string())
        })
    }

    fn count_conflict(&self, found: &str, advice: &str, existing: &str) -> Error {
        let Self { name, count, .. } = self;
        let why = format!(
            "{count} requested, but {found}; changing the count would break per-key order; {advice}, \
             or drain and delete the queues first, including \"{name}.partitions\""
        );
        let conflict = Conflict::new("partitions", count.to_string(), existing);
        self.error(ErrorKind::Conflict, &why).with_conflict(conflict)
    }
}
