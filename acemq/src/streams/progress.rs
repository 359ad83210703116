//! A reader's position in its stream.

use std::{collections::BTreeMap, fmt, sync::Arc};

use crate::transport::Settler;

/// The delivered messages. Handlers start in offset order and may finish in any order.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Every earlier offset is finished or precedes the start position.
    next: Option<u64>,
    /// The id of the message before `next`, if known.
    last_id: Option<String>,
    /// Deliveries from `next` on. The first is unfinished.
    open: BTreeMap<u64, OffsetEntry>,
    last_filtered: Option<u64>,
    /// How often the stream was recreated.
    generation: u64,
}

struct OffsetEntry {
    stage: Stage,
    /// The channel and delivery tag for the ack, while the channel is open.
    receipt: Option<(Arc<dyn Settler>, u64)>,
    id: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    Running,
    Finished,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivered {
    New,
    /// It was finished before: acknowledge it.
    Finished,
    /// Its handler started before the channel was lost, and will settle it.
    Running,
}

impl Progress {
    /// Starts at `next`. `last_id` is the id of the message before it.
    pub(super) fn at(next: u64, last_id: Option<String>) -> Self {
        Self { next: Some(next), last_id, ..Self::default() }
    }

    /// Starts over in a recreated stream.
    pub(super) fn restart(&mut self) {
        *self = Self { generation: self.generation + 1, ..Self::default() };
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn next(&self) -> Option<u64> {
        self.next
    }

    /// The offset up to which every message is finished.
    pub(super) fn handled(&self) -> Option<u64> {
        self.next.and_then(|next| next.checked_sub(1))
    }

    /// The offset to resume at after losing the channel; `None` if no position is known yet.
    pub(super) fn resume(&self) -> Option<u64> {
        self.open.keys().next().copied().or(self.next)
    }

    /// The offset of a known message at or just before the resume point.
    pub(super) fn anchor(&self) -> Option<u64> {
        self.handled().or_else(|| self.open.keys().next().copied())
    }

    /// The id of the message at an offset, if known.
    pub(super) fn id_at(&self, offset: u64) -> Option<&str> {
        if self.handled() == Some(offset) {
            return self.last_id.as_deref();
        }
        self.open.get(&offset)?.id.as_deref()
    }

    /// Whether a different message was read at this offset before.
    pub(super) fn contradicts(&self, offset: u64, id: Option<&str>) -> bool {
        self.id_at(offset).is_some_and(|known| Some(known) != id)
    }

    pub(super) fn deliver(
        &mut self,
        offset: u64,
        receipt: (Arc<dyn Settler>, u64),
        id: Option<&str>,
    ) -> Delivered {
        if self.next.is_some_and(|next| offset < next) {
            return Delivered::Finished;
        }
        match self.open.get_mut(&offset) {
            Some(OffsetEntry { stage: Stage::Finished, .. }) => Delivered::Finished,
            Some(entry) => {
                entry.receipt = Some(receipt);
                Delivered::Running
            }
            None => {
                let id = id.map(str::to_owned);
                let entry = OffsetEntry { stage: Stage::Waiting, receipt: Some(receipt), id };
                self.open.insert(offset, entry);
                Delivered::New
            }
        }
    }

    pub(super) fn begin(&mut self, offset: u64) {
        if let Some(entry) = self.open.get_mut(&offset) {
            entry.stage = Stage::Running;
        }
    }

    /// Keeps only the last of consecutive filtered messages, which would otherwise pile up behind a
    /// slow handler. If the others are delivered again, they are filtered again.
    pub(super) fn mark_filtered(&mut self, offset: u64) {
        if let Some(previous) = self.last_filtered.replace(offset)
            && self.open.range(..offset).next_back().is_some_and(|(last, _)| *last == previous)
        {
            self.open.remove(&previous);
        }
    }

    /// Marks a message finished, and returns its channel and delivery tag.
    pub(super) fn finish(
        &mut self,
        offset: u64,
        generation: u64,
    ) -> Option<(Arc<dyn Settler>, u64)> {
        if generation != self.generation {
            return None;
        }
        let entry = self.open.get_mut(&offset)?;
        entry.stage = Stage::Finished;
        let receipt = entry.receipt.take();
        while let Some(first) = self.open.first_entry()
            && first.get().stage == Stage::Finished
        {
            let (offset, entry) = first.remove_entry();
            self.next = Some(offset.saturating_add(1));
            self.last_id = entry.id;
        }
        receipt
    }

    /// Forgets everything from the first waiting message on, which will be redelivered. Keeping
    /// later filtered messages would advance the position past unhandled ones.
    pub(super) fn lose(&mut self) {
        let waits = self.open.iter().find(|(_, entry)| entry.stage == Stage::Waiting);
        if let Some(first) = waits.map(|(offset, _)| *offset) {
            self.open.split_off(&first);
        }
        for entry in self.open.values_mut() {
            entry.receipt = None;
        }
    }
}

impl fmt::Debug for OffsetEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stage.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Nowhere;

    impl Settler for Nowhere {
        fn is_open(&self) -> bool {
            true
        }

        fn ack(&self, _: u64) -> bool {
            true
        }

        fn nack(&self, _: u64, _: bool) -> bool {
            true
        }
    }

    fn deliver(progress: &mut Progress, offset: u64, tag: u64) -> Delivered {
        progress.deliver(offset, (Arc::new(Nowhere), tag), Some(&offset.to_string()))
    }

    fn finish(progress: &mut Progress, offset: u64) -> Option<u64> {
        progress.finish(offset, 0).map(|(_, tag)| tag)
    }

    #[test]
    fn handled_offset_is_contiguous_watermark() {
        let mut progress = Progress::default();
        for offset in 10..14 {
            assert_eq!(deliver(&mut progress, offset, offset), Delivered::New);
            progress.begin(offset);
        }
        for (finished, handled, resume) in [(12, None, 10), (10, Some(10), 11), (11, Some(12), 13)]
        {
            assert_eq!(finish(&mut progress, finished), Some(finished));
            assert_eq!((progress.handled(), progress.resume()), (handled, Some(resume)));
        }
        assert_eq!(finish(&mut progress, 13), Some(13));
        assert_eq!((progress.handled(), progress.resume()), (Some(13), Some(14)));
        assert_eq!(progress.id_at(13), Some("13"));
    }

    #[test]
    fn progress_resumes_at_initial_offset() {
        for (next, handled) in [(0, None), (1, Some(0)), (u64::MAX, Some(u64::MAX - 1))] {
            let mut progress = Progress::at(next, None);
            assert_eq!((progress.handled(), progress.resume()), (handled, Some(next)));
            assert_eq!(progress.anchor(), handled);
            progress.lose();
            assert_eq!(progress.resume(), Some(next));
        }
    }

    #[test]
    fn different_id_at_read_offset_contradicts_progress() {
        let mut progress = Progress::at(5, Some("4".to_owned()));
        assert!(progress.contradicts(4, Some("x")) && progress.contradicts(4, None));
        deliver(&mut progress, 5, 0);
        progress.begin(5);
        progress.lose();
        assert_eq!(progress.anchor(), Some(4));
        assert!(progress.contradicts(5, Some("x")));
        for (offset, id) in [(4, "4"), (5, "5"), (3, "x"), (6, "x")] {
            assert!(!progress.contradicts(offset, Some(id)), "{offset}");
        }

        // Nothing is finished yet, so the running message is the anchor.
        let mut progress = Progress::default();
        assert_eq!(progress.anchor(), None);
        deliver(&mut progress, 7, 0);
        progress.begin(7);
        assert_eq!((progress.anchor(), progress.contradicts(7, Some("x"))), (Some(7), true));
        finish(&mut progress, 7);
        assert_eq!((progress.anchor(), progress.contradicts(7, Some("x"))), (Some(7), true));
        // A checkpoint does not know the ids.
        assert!(!Progress::at(8, None).contradicts(7, Some("x")));
    }

    #[test]
    fn skipped_offsets_do_not_block_progress() {
        let mut progress = Progress::at(5, None);
        assert_eq!(progress.resume(), Some(5));
        for offset in [6, 9] {
            deliver(&mut progress, offset, 0);
            finish(&mut progress, offset);
        }
        assert_eq!(progress.handled(), Some(9));
    }

    #[test]
    fn redelivery_after_loss_does_not_restart_handler() {
        let mut progress = Progress::default();
        for offset in 0..4 {
            deliver(&mut progress, offset, 100 + offset);
        }
        progress.begin(0);
        progress.begin(1);
        finish(&mut progress, 1);
        progress.lose();
        assert_eq!(progress.resume(), Some(0));

        assert_eq!(deliver(&mut progress, 0, 200), Delivered::Running);
        assert_eq!(deliver(&mut progress, 1, 201), Delivered::Finished);
        assert_eq!(deliver(&mut progress, 2, 202), Delivered::New);
        assert_eq!(finish(&mut progress, 0), Some(200));
        assert_eq!(progress.handled(), Some(1));

        // A second loss, with no handler running.
        progress.lose();
        assert_eq!(progress.resume(), Some(2));
        assert_eq!(deliver(&mut progress, 1, 301), Delivered::Finished);
    }

    #[test]
    fn filtered_offsets_behind_running_handler_take_one_entry() {
        let mut progress = Progress::default();
        deliver(&mut progress, 0, 0);
        progress.begin(0);
        for offset in 1..100 {
            deliver(&mut progress, offset, offset);
            progress.mark_filtered(offset);
            assert_eq!(finish(&mut progress, offset), Some(offset));
        }
        assert_eq!((progress.open.len(), progress.handled()), (2, None));
        finish(&mut progress, 0);
        assert_eq!(progress.handled(), Some(99));
    }

    #[test]
    fn filtered_offset_does_not_hide_pending_after_loss() {
        let mut progress = Progress::default();
        for offset in 0..3 {
            deliver(&mut progress, offset, offset);
        }
        progress.begin(0);
        finish(&mut progress, 2);
        progress.lose();
        finish(&mut progress, 0);
        assert_eq!((progress.handled(), progress.resume()), (Some(0), Some(1)));
        assert_eq!(deliver(&mut progress, 1, 101), Delivered::New);
        assert_eq!(deliver(&mut progress, 2, 102), Delivered::New);
    }

    #[test]
    fn finish_after_channel_loss_acks_nothing() {
        let mut progress = Progress::default();
        deliver(&mut progress, 7, 1);
        progress.begin(7);
        progress.lose();
        assert_eq!(finish(&mut progress, 7), None);
        assert_eq!((progress.handled(), progress.resume()), (Some(7), Some(8)));
    }

    #[test]
    fn finish_from_before_restart_is_ignored() {
        let mut progress = Progress::default();
        deliver(&mut progress, 7, 1);
        progress.begin(7);
        progress.restart();
        deliver(&mut progress, 7, 2);
        assert_eq!(finish(&mut progress, 7), None);
        assert_eq!((progress.handled(), progress.resume()), (None, Some(7)));
    }

    #[test]
    fn loss_before_any_handler_leaves_no_resume_offset() {
        let mut progress = Progress::default();
        deliver(&mut progress, 7, 1);
        progress.lose();
        assert_eq!(progress.resume(), None);
    }
}
