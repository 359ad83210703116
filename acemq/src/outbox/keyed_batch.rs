//! Shares a batch among ordering keys, so that the backlog of a few does not hold up the others.

/// The records of one key are published one by one, so this bounds the round trips of a batch.
const MAX_PER_KEY: usize = 100;
/// A batch is full only once it keeps this many confirms in flight, or has that many records.
const MIN_KEYS: usize = 100;

/// The records that a claim may take, offered oldest first.
///
/// Each key has a share of the batch. Its further records get only the room that other keys leave.
#[derive(Clone, Debug)]
pub struct KeyedBatch<T> {
    limit: usize,
    share: usize,
    /// Each with the number of records of its key before it.
    records: Vec<(usize, T)>,
    /// How many of them are within their key's share.
    within_share: usize,
}

impl<T> KeyedBatch<T> {
    /// An empty batch of up to `limit` records.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { limit, share: limit.div_ceil(MIN_KEYS), records: Vec::new(), within_share: 0 }
    }

    /// How many records of each key come before the further ones of any other.
    #[must_use]
    pub fn share(&self) -> usize {
        self.share
    }

    /// Adds a record that follows `earlier` ones of its key, which is 0 without a key. Returns
    /// `false` if the batch takes no more of that key.
    pub fn offer(&mut self, earlier: usize, record: T) -> bool {
        if earlier >= MAX_PER_KEY {
            return false;
        }
        self.within_share += usize::from(earlier < self.share);
        self.records.push((earlier, record));
        true
    }

    /// Whether later records need not be read.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.within_share >= self.limit
    }

    /// Whether it has enough records to publish, although those of other keys could replace some.
    #[must_use]
    pub fn has_busy_keys(&self) -> bool {
        self.records.len() >= self.limit
            || self.records.iter().any(|(earlier, _)| earlier + 1 == MAX_PER_KEY)
    }

    /// Removes records. `keep` must decide alike for all records of a key.
    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.records.retain(|(_, record)| keep(record));
        self.within_share =
            self.records.iter().filter(|(earlier, _)| *earlier < self.share).count();
    }

    /// The first record of each key, then the second of each, and so on. A byte limit may cut this
    /// anywhere without leaving a gap in a key.
    #[must_use]
    pub fn into_records(mut self) -> Vec<T> {
        self.records.sort_by_key(|(earlier, _)| *earlier);
        self.records.into_iter().take(self.limit).map(|(_, record)| record).collect()
    }
}
