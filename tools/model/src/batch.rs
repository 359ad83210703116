//! Consumers that handle overlapping batches, each in one transaction.
//!
//! Follows `acemq/src/handler/batch.rs` and `SqlIdempotency::begin_batch`. A set of messages is a
//! bit mask. A consumer may receive any unsettled message at any time, even one that the other
//! still holds, as after a lost channel.

use stateright::{Model, Property};

const CONSUMERS: u8 = 2;
/// The key of each message. The first two are duplicates.
const KEYS: [usize; 3] = [0, 0, 1];
const ALL: u8 = 0b111;
/// The only message that can fail a handler.
const FLAKY: u8 = 0b100;

/// The protocol, optionally with a flaw.
#[derive(Clone, Copy, Debug)]
pub struct Batch(pub Option<Flaw>);

/// A known-bad variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// Both messages with one key reach the handler.
    RepeatedKey,
    /// A message is a duplicate because its key is earlier in the batch.
    RepeatIsDuplicate,
    /// A message is a duplicate because another transaction holds its key.
    LockedIsDuplicate,
    /// The keys commit before the handler runs.
    KeysCommitFirst,
    /// The batch is acknowledged when its handler returns.
    AckBeforeCommit,
    /// A commit without an answer counts as successful.
    UnknownIsSuccess,
    /// A failed batch uses an attempt of every message.
    BatchUsesAttempts,
}

/// The database, the broker and the consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    confirmed: [bool; 2],
    /// The committed effects of each key, counted up to 2.
    effects: [u8; 2],
    acknowledged: u8,
    dead_lettered: u8,
    consumers: [Consumer; CONSUMERS as usize],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Consumer {
    stage: Stage,
    /// The messages of the current call.
    batch: u8,
    /// Those whose keys the transaction has locked.
    owned: u8,
    /// The messages that are still to run by themselves.
    alone: u8,
    /// The messages whose ack has not reached the broker.
    acks: u8,
}

/// A consumer's next step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Take,
    Claim,
    Handle,
    Commit,
}

/// One atomic step of a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Takes these messages for one call.
    Take(u8),
    /// Begins the transaction and inserts the keys.
    Claim,
    /// The handler succeeds.
    Succeed,
    /// The handler fails.
    Fail,
    /// The commit succeeds.
    Commit,
    /// The commit takes effect, and its answer is lost.
    CommitUnanswered,
    /// The commit is lost.
    CommitLost,
    /// The ack of this message reaches the broker.
    Ack(u8),
    /// The process is killed, which rolls back its transaction.
    Kill,
}

fn messages(mask: u8) -> impl Iterator<Item = (u8, usize)> {
    [0b001, 0b010, 0b100].into_iter().zip(KEYS).filter(move |(bit, _)| mask & bit != 0)
}

fn has_key(mask: u8, key: usize) -> bool {
    messages(mask).any(|(_, its)| its == key)
}

impl Consumer {
    /// Ends the call. What a batch leaves unsettled runs alone, and a single message is requeued.
    fn end(&mut self) {
        if self.batch.count_ones() > 1 {
            self.alone |= self.batch & !self.acks;
        }
        (self.stage, self.batch, self.owned) = (Stage::Take, 0, 0);
    }
}

impl State {
    fn unsettled(&self) -> u8 {
        ALL & !self.acknowledged & !self.dead_lettered
    }

    fn commit(&mut self, owned: u8) {
        for (_, key) in messages(owned) {
            self.confirmed[key] = true;
            self.effects[key] = (self.effects[key] + 1).min(2);
        }
    }
}

impl Batch {
    fn has(self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }

    fn claim(self, state: &mut State, me: &mut Consumer) {
        let locked = state.consumers.iter().fold(0, |locked, it| locked | it.owned);
        let (mut seen, mut duplicates) = (0, 0);
        for (bit, key) in messages(me.batch) {
            if has_key(seen, key) && !self.has(Flaw::RepeatedKey) {
                duplicates |= if self.has(Flaw::RepeatIsDuplicate) { bit } else { 0 };
            } else if state.confirmed[key] {
                duplicates |= bit;
            } else if !has_key(locked, key) {
                me.owned |= bit;
            } else if self.has(Flaw::LockedIsDuplicate) {
                duplicates |= bit;
            } else {
                // The wait for the lock expires, which fails the whole statement.
                return me.end();
            }
            seen |= bit;
        }
        me.acks |= duplicates;
        if self.has(Flaw::KeysCommitFirst) {
            messages(me.owned).for_each(|(_, key)| state.confirmed[key] = true);
        }
        if me.owned == 0 { me.end() } else { me.stage = Stage::Handle }
    }
}

impl Model for Batch {
    type State = State;
    type Action = (u8, Step);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<(u8, Step)>) {
        use Step::*;
        for consumer in 0..CONSUMERS {
            let steps = [Claim, Succeed, Fail, Commit, CommitUnanswered, CommitLost, Kill];
            let steps = steps.into_iter().chain((1..=ALL).map(Take));
            let steps = steps.chain(messages(ALL).map(|(bit, _)| Ack(bit)));
            actions.extend(steps.map(|step| (consumer, step)));
        }
    }

    fn next_state(&self, last: &State, (consumer, step): (u8, Step)) -> Option<State> {
        let mut state = *last;
        let mut me = state.consumers[usize::from(consumer)];
        match (me.stage, step) {
            (Stage::Take, Step::Take(batch)) => {
                let is_next = match messages(me.alone).next() {
                    Some((first, _)) => batch == first,
                    None => batch & !state.unsettled() == 0,
                };
                if !is_next {
                    return None;
                }
                (me.stage, me.batch, me.alone) = (Stage::Claim, batch, me.alone & !batch);
            }
            (Stage::Claim, Step::Claim) => self.claim(&mut state, &mut me),
            (Stage::Handle, Step::Succeed) => {
                me.acks |= if self.has(Flaw::AckBeforeCommit) { me.owned } else { 0 };
                me.stage = Stage::Commit;
            }
            (Stage::Handle, Step::Fail) if me.owned & FLAKY != 0 => {
                if me.batch == FLAKY || self.has(Flaw::BatchUsesAttempts) {
                    state.dead_lettered |= me.owned;
                }
                me.end();
            }
            (Stage::Commit, Step::Commit | Step::CommitUnanswered | Step::CommitLost) => {
                if step != Step::CommitLost {
                    state.commit(me.owned);
                }
                if step == Step::Commit || self.has(Flaw::UnknownIsSuccess) {
                    me.acks |= me.owned;
                }
                me.end();
            }
            (_, Step::Ack(message)) if me.acks & message != 0 => {
                me.acks &= !message;
                state.acknowledged |= message;
            }
            (_, Step::Kill) => me = Consumer::default(),
            _ => return None,
        }
        state.consumers[usize::from(consumer)] = me;
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("BX-13: nothing takes effect twice", |_, state| {
                state.effects.iter().all(|effects| *effects <= 1)
            }),
            always("BX-13: an acknowledged message has taken effect", |_, state| {
                messages(state.acknowledged).all(|(_, key)| state.effects[key] > 0)
            }),
            always("RT-9: only the message at fault uses an attempt", |_, state| {
                state.dead_lettered & !FLAKY == 0
            }),
            sometimes("everything is handled", |_, state| state.acknowledged == ALL),
            sometimes("a failed batch's other messages are handled", |_, state| {
                state.dead_lettered == FLAKY && state.acknowledged == ALL & !FLAKY
            }),
            sometimes("two transactions are open", |_, state| {
                state.consumers.iter().all(|consumer| consumer.owned != 0)
            }),
        ]
    }
}
