//! Unconfirmed publishes, indexed by delivery tag.
//!
//! RabbitMQ sends returns in publish order, each before its confirm. A return therefore belongs to
//! the oldest matching publish that has none yet.

use std::{collections::VecDeque, mem, sync::Arc};

use tokio::time::Instant;

use crate::transport::{ConfirmSender, Outgoing, Publish, PublishFailure};

pub(super) type Settled = (ConfirmSender, Result<(), PublishFailure>);

#[derive(Debug)]
pub(super) struct ConfirmWindow {
    /// One entry per consecutive tag. An out-of-order confirm leaves an empty entry.
    entries: VecDeque<WindowEntry>,
    /// The tag of the first entry. Tags of a channel count from 1.
    first: u64,
    /// Tags from this one on have not been handed to the socket.
    unwritten: u64,
    /// The last confirm of a publish that precedes all entries.
    advanced_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct WindowEntry {
    publish: Option<Publish>,
    returned: Option<Box<PublishFailure>>,
    /// Set in an empty entry.
    confirmed_at: Option<Instant>,
}

impl Default for ConfirmWindow {
    fn default() -> Self {
        Self { entries: VecDeque::new(), first: 1, unwritten: 1, advanced_at: None }
    }
}

impl ConfirmWindow {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn push(&mut self, publish: Publish) {
        self.entries.push_back(WindowEntry { publish: Some(publish), ..WindowEntry::default() });
    }

    /// Marks all entries as written to the socket.
    pub(super) fn written(&mut self) {
        self.unwritten = self.first + self.entries.len() as u64;
    }

    pub(super) fn returned(
        &mut self,
        (message_id, exchange, routing_key): (&str, &str, &str),
        failure: PublishFailure,
    ) {
        let describes = |entry: &&mut WindowEntry| {
            entry.returned.is_none()
                && entry.publish.as_ref().is_some_and(|Publish { message, .. }| {
                    message.mandatory
                        && message.routing_key == routing_key
                        && message.exchange == exchange
                        && message.properties.message_id.as_deref().unwrap_or("") == message_id
                })
        };
        if let Some(entry) = self.entries.iter_mut().find(describes) {
            entry.returned = Some(Box::new(failure));
        }
    }

    /// Removes the publishes that a confirm covers.
    pub(super) fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        acked: bool,
        settled: &mut Vec<Settled>,
    ) {
        // Tag 0 covers all outstanding publishes.
        let tag = if tag == 0 && multiple { u64::MAX } else { tag };
        let now = Some(Instant::now());
        if multiple {
            while self.first <= tag
                && let Some(entry) = self.entries.pop_front()
            {
                self.first += 1;
                self.advanced_at = now;
                settled.extend(entry.settled(acked));
            }
            return;
        }
        let index = tag.checked_sub(self.first).and_then(|index| usize::try_from(index).ok());
        let Some(entry) = index.and_then(|index| self.entries.get_mut(index)) else { return };
        settled.extend(mem::take(entry).settled(acked));
        entry.confirmed_at = now;
        while self.entries.front().is_some_and(|entry| entry.publish.is_none()) {
            self.entries.pop_front();
            self.first += 1;
            self.advanced_at = now;
        }
    }

    /// When a publish ahead of `message` was last confirmed. All are ahead of a message that is not
    /// in the window yet.
    pub(super) fn last_confirm_ahead_of(&self, message: &Arc<Outgoing>) -> Option<Instant> {
        let is_other = |publish: &Publish| !Arc::ptr_eq(&publish.message, message);
        let ahead =
            self.entries.iter().take_while(|entry| entry.publish.as_ref().is_none_or(is_other));
        ahead.filter_map(|entry| entry.confirmed_at).chain(self.advanced_at).max()
    }

    /// Removes all unconfirmed publishes in order and restarts the tags.
    pub(super) fn take(&mut self) -> Vec<Publish> {
        let Self { entries, first, unwritten, advanced_at } = mem::take(self);
        // These publishes are written again, which puts them behind every confirmed one.
        self.advanced_at =
            entries.iter().filter_map(|entry| entry.confirmed_at).chain(advanced_at).max();
        (first..)
            .zip(entries)
            .filter_map(|(tag, entry)| {
                let mut publish = entry.publish?;
                publish.written |= tag < unwritten;
                Some(publish)
            })
            .collect()
    }
}

impl WindowEntry {
    fn settled(self, acked: bool) -> Option<Settled> {
        let verdict = match (self.returned, acked) {
            (Some(failure), _) => Err(*failure),
            (None, true) => Ok(()),
            (None, false) => Err(PublishFailure::Rejected),
        };
        Some((self.publish?.answer, verdict))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::*;
    use crate::envelope::Headers;

    type Verdicts = Vec<oneshot::Receiver<Result<(), PublishFailure>>>;

    /// A window of messages with these ids, and where their verdicts come.
    fn window(ids: &[&str]) -> (ConfirmWindow, Verdicts) {
        let mut window = ConfirmWindow::default();
        let verdicts = ids.iter().map(|id| {
            let (sender, verdict) = oneshot::channel();
            let to = ("".into(), "key".into());
            let message =
                Outgoing::new(to, (*id).into(), "".into(), Headers::new().into(), Bytes::new());
            let answer = ConfirmSender { sender, permit: None };
            window.push(Publish::new(Arc::new(message), answer));
            verdict
        });
        let verdicts = verdicts.collect();
        (window, verdicts)
    }

    fn confirm(window: &mut ConfirmWindow, tag: u64, multiple: bool, acked: bool) {
        let mut settled = Vec::new();
        window.settle(tag, multiple, acked, &mut settled);
        for (answer, verdict) in settled {
            answer.complete(verdict);
        }
    }

    /// `+` confirmed, `-` rejected, `u` unroutable, `.` unanswered.
    fn seen(verdicts: &mut Verdicts) -> String {
        let seen = verdicts.iter_mut().map(|verdict| match verdict.try_recv() {
            Ok(Ok(())) => '+',
            Ok(Err(PublishFailure::Rejected)) => '-',
            Ok(Err(PublishFailure::Unroutable { .. })) => 'u',
            Ok(Err(other)) => panic!("{other:?}"),
            Err(_) => '.',
        });
        seen.collect()
    }

    fn unroutable() -> PublishFailure {
        PublishFailure::Unroutable { code: 312, reason: "NO_ROUTE".to_owned() }
    }

    #[test]
    fn confirm_resolves_single_or_multiple_tags() {
        let (mut window, mut verdicts) = window(&["1", "2", "3", "4", "5", "6"]);
        confirm(&mut window, 3, false, true);
        confirm(&mut window, 2, true, true);
        confirm(&mut window, 5, false, false);
        // One that has been answered, and one that was never sent.
        confirm(&mut window, 3, false, true);
        confirm(&mut window, 7, false, true);
        assert_eq!(seen(&mut verdicts), "+++.-.");
    }

    #[test]
    fn multiple_confirm_with_tag_zero_resolves_all() {
        let (mut window, mut verdicts) = window(&["1", "2", "3"]);
        confirm(&mut window, 0, true, true);
        assert!(window.is_empty());
        assert_eq!(seen(&mut verdicts), "+++");
    }

    #[test]
    fn return_matches_first_fitting_publish() {
        let (mut window, mut verdicts) = window(&["a", "b", "a", "b"]);
        window.returned(("b", "", "key"), unroutable());
        window.returned(("b", "", "another key"), unroutable());
        window.returned(("a", "", "key"), unroutable());
        window.returned(("a", "", "key"), unroutable());
        confirm(&mut window, 4, true, true);
        assert_eq!(seen(&mut verdicts), "uuu+");
    }

    #[tokio::test(start_paused = true)]
    async fn only_confirms_of_earlier_publishes_count_as_progress() {
        let (mut window, _verdicts) = window(&["1", "2", "3", "4", "5"]);
        let message =
            |index: usize| Arc::clone(&window.entries[index].publish.as_ref().unwrap().message);
        let second = message(1);
        let fourth = message(3);
        let unwritten = Arc::new(Outgoing::clone(&second));
        let start = Instant::now();
        let progress = |window: &ConfirmWindow| {
            [&second, &fourth, &unwritten]
                .map(|message| Some((window.last_confirm_ahead_of(message)? - start).as_secs()))
        };
        for (tag, multiple, seconds) in [
            (3, false, [None, Some(1), Some(1)]),
            (1, true, [Some(2), Some(2), Some(2)]),
            (5, false, [Some(2), Some(2), Some(3)]),
        ] {
            tokio::time::advance(Duration::from_secs(1)).await;
            confirm(&mut window, tag, multiple, true);
            assert_eq!(progress(&window), seconds, "after tag {tag}");
        }
        window.take();
        assert_eq!(progress(&window), [Some(3); 3]);
    }

    #[test]
    fn window_tracks_which_publishes_were_written() {
        let (mut window, _verdicts) = window(&["1", "2"]);
        window.written();
        let (later, _more) = self::window(&["3"]);
        for publish in { later }.take() {
            window.push(publish);
        }
        let written: Vec<bool> = window.take().iter().map(|publish| publish.written).collect();
        assert_eq!(written, [true, true, false]);
        assert!(window.is_empty());
    }
}
