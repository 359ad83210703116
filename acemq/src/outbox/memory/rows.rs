//! Row storage for the in-memory outbox.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use crate::{
    error::Result,
    outbox::{
        keyed_batch::KeyedBatch,
        order::RelayOrder,
        record::OutboxRecord,
        store::{ClaimRequest, RecordClaim},
        timer::warn_already_fired,
    },
};

#[derive(Default)]
pub(super) struct Rows {
    pub(super) by_id: HashMap<String, RecordRow>,
    /// The unpublished records with attempts left, in publishing order.
    pub(super) waiting: BTreeSet<(SystemTime, String)>,
    /// The records with no attempts left.
    pub(super) exhausted: BTreeSet<(SystemTime, String)>,
    /// The last time given to a record. Times must increase even if the clock is paused.
    last_added: Option<SystemTime>,
}

pub(super) struct RecordRow {
    pub(super) record: OutboxRecord,
    pub(super) attempts: u32,
    pub(super) last_error: Option<String>,
    pub(super) published_at: Option<SystemTime>,
    pub(super) locked_by: Option<String>,
    /// The end of a lease or retry delay, which a step of the system clock must not move.
    pub(super) locked_until: Option<Instant>,
    /// The due time of a delayed record, until its first claim.
    pub(super) due_at: Option<SystemTime>,
}

impl Rows {
    /// Adds the records that are not repeats, and returns whether there were any.
    pub(super) fn add_all(&mut self, records: &[OutboxRecord], now: SystemTime) -> Result<bool> {
        let mut first_with_id = HashMap::new();
        let mut new = Vec::new();
        for record in records {
            let stored = self.by_id.get(record.id()).map(|row| &row.record);
            if let Some(known) = stored.or_else(|| first_with_id.get(record.id()).copied()) {
                record.check_repeat(
                    known.exchange(),
                    known.routing_key(),
                    &known.headers_json(),
                )?;
                let has_fired = self.by_id.get(record.id()).is_some_and(|row| !row.is_delayed());
                if has_fired && record.due().is_some() {
                    warn_already_fired(record.id());
                }
            } else {
                first_with_id.insert(record.id(), record);
                new.push(record);
            }
        }
        for &record in &new {
            let created_at = match record.due() {
                Some(due) => due.time(self.next_time(now)),
                None => record.explicit_time().unwrap_or_else(|| self.next_time(now)),
            };
            let row = RecordRow {
                record: record.clone().stored_at(created_at),
                attempts: 0,
                last_error: None,
                published_at: None,
                locked_by: None,
                locked_until: None,
                due_at: record.due().map(|due| due.time(now)),
            };
            self.waiting.insert(row.sort_key());
            self.by_id.insert(record.id().to_owned(), row);
        }
        Ok(!new.is_empty())
    }

    fn next_time(&mut self, now: SystemTime) -> SystemTime {
        let next = self.last_added.map_or(now, |last| now.max(last + Duration::from_micros(1)));
        *self.last_added.insert(next)
    }

    /// The ids that a claim may take now. Those of each sequence are oldest first.
    pub(super) fn claimable_ids(&self, request: ClaimRequest, now: SystemTime) -> Vec<String> {
        let mut blocked = HashSet::new();
        let mut chosen_of_key = HashMap::new();
        let mut batch = KeyedBatch::new(request.limit());
        for sort_key in self.waiting.union(&self.exhausted) {
            if batch.is_full() {
                break;
            }
            let Some(row) = self.by_id.get(&sort_key.1) else { continue };
            let sequence = request.order.sequence_of(&row.record);
            if sequence.is_some_and(|sequence| blocked.contains(&sequence)) {
                continue;
            }
            let chosen = match sequence.filter(|_| request.order == RelayOrder::PerOrderingKey) {
                Some(key) => chosen_of_key.entry(key).or_insert(0),
                None => &mut 0,
            };
            let is_free = row.is_free(now) && !self.exhausted.contains(sort_key);
            if is_free && batch.offer(*chosen, sort_key.1.clone()) {
                *chosen += 1;
            } else {
                blocked.extend(sequence);
            }
        }
        batch.into_records()
    }

    /// The rows with attempts left, in publishing order.
    pub(super) fn waiting_rows(&self) -> impl Iterator<Item = &RecordRow> {
        self.waiting.iter().filter_map(|(_, id)| self.by_id.get(id))
    }

    pub(super) fn remove(&mut self, id: &str) {
        if let Some(row) = self.by_id.remove(id) {
            self.waiting.remove(&row.sort_key());
            self.exhausted.remove(&row.sort_key());
        }
    }

    /// Resets the attempts of an exhausted record.
    pub(super) fn retry(&mut self, id: &str) -> bool {
        let Some(row) = self.by_id.get_mut(id) else { return false };
        let sort_key = row.sort_key();
        if !self.exhausted.remove(&sort_key) {
            return false;
        }
        row.attempts = 0;
        row.unlock();
        self.waiting.insert(sort_key);
        true
    }

    /// The claim's row, if it is unpublished and the fencing token matches.
    pub(super) fn claimed_by(&mut self, claim: &RecordClaim) -> Option<&mut RecordRow> {
        self.by_id.get_mut(claim.id()).filter(|row| {
            row.published_at.is_none() && row.locked_by.as_deref() == Some(claim.token())
        })
    }
}

impl RecordRow {
    pub(super) fn is_free(&self, now: SystemTime) -> bool {
        !self.is_scheduled(now) && self.locked_until.is_none_or(|until| until <= Instant::now())
    }

    pub(super) fn is_claimed(&self, now: SystemTime) -> bool {
        self.locked_by.is_some() && !self.is_free(now)
    }

    /// Whether the row is delayed, and no relay has ever claimed it.
    pub(super) fn is_delayed(&self) -> bool {
        self.due_at.is_some()
    }

    pub(super) fn is_scheduled(&self, now: SystemTime) -> bool {
        self.due_at.is_some_and(|due_at| due_at > now)
    }

    pub(super) fn unlock(&mut self) {
        self.locked_by = None;
        self.locked_until = None;
        self.due_at = None;
    }

    pub(super) fn sort_key(&self) -> (SystemTime, String) {
        (self.record.created_at(), self.record.id().to_owned())
    }
}
