//! One message and its copies, between a broker and two idempotent consumers.
//!
//! Follows `handler/stages.rs` and `consume/settle/copier.rs`. A claim is one step here; its statements
//! are in [`idempotency`](crate::idempotency).

use stateright::{Model, Property};

use crate::{key::Key, lease::Lease};

const CONSUMERS: u8 = 2;
const MAX_ATTEMPTS: u8 = 2;
/// Every lost confirm can add a copy; states with more than this many are not visited.
const MAX_COPIES: u8 = 3;
/// More rounds than the consumers need for that many copies without faults.
const MAX_ROUNDS: usize = 32;

/// The protocol, optionally with a flaw.
#[derive(Clone, Copy, Debug)]
pub struct Settlement(pub Option<Flaw>);

/// A known-bad variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A claim in progress is treated as a duplicate.
    InProgressIsDuplicate,
    /// A claim in progress is treated as a failure.
    InProgressIsFailure,
    /// A lease never expires.
    EndlessLease,
    /// The key is confirmed before the handler runs.
    ConfirmBeforeHandler,
    /// The key is released after a success too.
    ReleaseAfterSuccess,
    /// The original is acknowledged before its copy is published.
    AckBeforeCopy,
    /// The original is acknowledged although its copy was not confirmed.
    AckWithoutConfirm,
}

/// The broker, the row, the consumers and the history variables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// Copies in the queue or waiting for a retry, by how many attempts they have used.
    ready: [u8; MAX_ATTEMPTS as usize],
    /// The used attempts of the copy that each consumer's channel has not settled.
    unacked: [Option<u8>; CONSUMERS as usize],
    dead_lettered: bool,
    key: Key,
    stages: [Stage; CONSUMERS as usize],
    /// Handler successes, counted up to 2.
    successes: u8,
    /// Handler failures, counted up to the attempt limit.
    failures: u8,
    /// A lease has expired.
    lapsed: bool,
}

/// A consumer's next step. A number is the attempts that the message has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Idle,
    Claim(u8),
    Handle(u8),
    Confirm,
    Release(u8),
    Copy(u8),
    AckDuplicate,
    Ack,
}

/// One atomic step; the first number names a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The broker delivers a copy that has used this many attempts.
    Deliver(u8, u8),
    /// The consumer's next step succeeds.
    Proceed(u8),
    /// The handler or the release fails, or the copy or the claim's response is lost.
    Fail(u8),
    /// The copy is queued, and its confirm is lost.
    LoseConfirm(u8),
    /// The channel closes: the broker requeues the delivery, and the consumer continues.
    Disconnect(u8),
    /// The consumer is closed or killed.
    Stop(u8),
    /// The database's clock passes the claim's deadline.
    ClockAhead,
    /// The database's clock jumps back before it, or the claim is renewed.
    ClockBack,
}

impl Settlement {
    fn has(self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }

    fn claim(self, state: &mut State, task: u8, used: u8) -> Stage {
        if state.key.insert(task) || !self.has(Flaw::EndlessLease) && state.key.take_over(task) {
            if self.has(Flaw::ConfirmBeforeHandler) {
                state.key.confirm();
            }
            return Stage::Handle(used);
        }
        match (state.key, self.0) {
            (Key::Confirmed(_), _) | (_, Some(Flaw::InProgressIsDuplicate)) => Stage::AckDuplicate,
            (_, Some(Flaw::InProgressIsFailure)) => Stage::Copy(used + 1),
            _ => Stage::Copy(used),
        }
    }

    fn proceed(self, state: &mut State, task: u8) -> Option<Stage> {
        let me = usize::from(task);
        Some(match state.stages[me] {
            Stage::Idle => return None,
            Stage::Claim(used) => self.claim(state, task, used),
            Stage::Handle(_) => {
                state.successes = (state.successes + 1).min(2);
                Stage::Confirm
            }
            Stage::Confirm if self.has(Flaw::ReleaseAfterSuccess) => {
                state.key.release(task);
                Stage::Ack
            }
            Stage::Confirm => {
                state.key.confirm();
                Stage::Ack
            }
            Stage::Release(used) => {
                state.key.release(task);
                Stage::Copy(used)
            }
            Stage::Copy(used) if self.has(Flaw::AckBeforeCopy) => {
                if state.unacked[me].take().is_some() {
                    return Some(Stage::Copy(used));
                }
                state.enqueue(used);
                Stage::Idle
            }
            // The broker has requeued the original, so a copy would duplicate it.
            Stage::Copy(_) if state.unacked[me].is_none() => Stage::Idle,
            Stage::Copy(used) => {
                state.enqueue(used);
                Stage::Ack
            }
            Stage::Ack | Stage::AckDuplicate => {
                state.unacked[me] = None;
                Stage::Idle
            }
        })
    }

    fn fail(self, state: &mut State, task: u8) -> Option<Stage> {
        Some(match state.stages[usize::from(task)] {
            // It retries with a new token, and finds its own claim.
            Stage::Claim(used) => {
                self.claim(state, task, used);
                Stage::Claim(used)
            }
            Stage::Handle(used) => {
                state.failures = (state.failures + 1).min(MAX_ATTEMPTS);
                Stage::Release(used + 1)
            }
            Stage::Release(used) => Stage::Copy(used),
            Stage::Copy(_) if self.has(Flaw::AckWithoutConfirm) => Stage::Ack,
            Stage::Copy(_) => {
                state.requeue(task);
                Stage::Idle
            }
            _ => return None,
        })
    }

    /// Whether every copy is settled if no more faults occur: the consumers alternate, and only a
    /// lease that is not renewed expires.
    fn eventually_settles(self, mut state: State) -> bool {
        for _ in 0..MAX_ROUNDS {
            if state.copies() == 0 {
                return state.is_concluded();
            }
            if state.key == Key::Claimed(Lease::UNHELD) {
                state = self.next_state(&state, Action::ClockAhead).unwrap_or(state);
            }
            for task in 0..CONSUMERS {
                let deliver = |used| self.next_state(&state, Action::Deliver(task, used));
                let next = self.next_state(&state, Action::Proceed(task));
                state = next.or_else(|| (0..MAX_ATTEMPTS).find_map(deliver)).unwrap_or(state);
            }
        }
        false
    }
}

impl State {
    fn enqueue(&mut self, used: u8) {
        match self.ready.get_mut(usize::from(used)) {
            Some(copies) => *copies += 1,
            None => self.dead_lettered = true,
        }
    }

    fn requeue(&mut self, task: u8) {
        if let Some(used) = self.unacked[usize::from(task)].take() {
            self.enqueue(used);
        }
    }

    fn copies(&self) -> u8 {
        let ([fresh, retried], [one, other]) = (self.ready, self.unacked);
        fresh + retried + u8::from(one.is_some()) + u8::from(other.is_some())
    }

    fn is_concluded(&self) -> bool {
        self.successes > 0 || self.dead_lettered
    }
}

impl Model for Settlement {
    type State = State;
    type Action = Action;

    /// The message was published once, or twice.
    fn init_states(&self) -> Vec<State> {
        [1, 2].map(|copies| State { ready: [copies, 0], ..State::default() }).into()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([ClockAhead, ClockBack]);
        for (task, stage) in (0..).zip(state.stages) {
            if stage == Stage::Idle {
                actions.extend((0..MAX_ATTEMPTS).map(|used| Deliver(task, used)));
            } else {
                actions.extend([Proceed, Fail, LoseConfirm, Disconnect, Stop].map(|of| of(task)));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        let at = |task: u8| last.stages[usize::from(task)];
        let (task, stage) = match action {
            Action::Deliver(task, used) => {
                state.ready[usize::from(used)] = last.ready[usize::from(used)].checked_sub(1)?;
                state.unacked[usize::from(task)] = Some(used);
                (task, Stage::Claim(used))
            }
            Action::Proceed(task) => (task, self.proceed(&mut state, task)?),
            Action::Fail(task) => (task, self.fail(&mut state, task)?),
            Action::LoseConfirm(task) => {
                let Stage::Copy(used) = at(task) else { return None };
                state.enqueue(used);
                (task, self.fail(&mut state, task)?)
            }
            Action::Disconnect(task) => {
                state.requeue(task);
                (task, at(task))
            }
            Action::Stop(task) => {
                state.requeue(task);
                (task, Stage::Idle)
            }
            Action::ClockAhead | Action::ClockBack => {
                let Key::Claimed(lease) = &mut state.key else { return None };
                lease.expired = action == Action::ClockAhead;
                state.lapsed |= lease.expired;
                return Some(state);
            }
        };
        if !matches!(stage, Stage::Handle(_) | Stage::Confirm | Stage::Release(_)) {
            state.key.orphan(task);
        }
        state.stages[usize::from(task)] = stage;
        Some(state)
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.copies() <= MAX_COPIES
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("ID-1: handled once unless a lease runs out", |_, state| {
                state.lapsed || state.successes <= 1
            }),
            always("ID-5: only what was handled is a duplicate", |_, state| {
                state.successes > 0 || !state.stages.contains(&Stage::AckDuplicate)
            }),
            always("ID-5: only a failure costs an attempt", |_, state| {
                let overcharged =
                    |stage| matches!(stage, Stage::Copy(used) if used > state.failures);
                !state.stages.into_iter().any(overcharged)
            }),
            always("ID-6: going round comes to an end", |model, state| {
                model.eventually_settles(*state)
            }),
            always("RT-3: the message is never lost", |_, state| {
                state.copies() > 0 || state.is_concluded()
            }),
            sometimes("a copy goes round while the handler runs", |_, state| {
                state.stages == [Stage::Handle(0), Stage::Copy(0)]
            }),
            sometimes("a copy goes round a claim that nobody holds", |_, state| {
                state.key == Key::Claimed(Lease::UNHELD) && state.stages.contains(&Stage::Copy(0))
            }),
            sometimes("a duplicate is dropped", |_, state| {
                state.stages.contains(&Stage::AckDuplicate)
            }),
            sometimes("the message is dead-lettered", |_, state| state.dead_lettered),
            sometimes("the message is handled twice", |_, state| state.successes == 2),
            sometimes("the message is handled and dead-lettered", |_, state| {
                state.dead_lettered && state.successes > 0
            }),
        ]
    }
}
