//! Consumers that race for one idempotency key, statement by statement.
//!
//! Follows `SqlIdempotency::try_claim` and `acemq/src/handler/idempotency.rs`.

use stateright::{Model, Property};

use crate::{
    key::Key,
    lease::{Lease, TASKS, Tenure, Tenures},
};

/// The protocol, optionally with a flaw.
#[derive(Clone, Copy, Debug)]
pub struct Idempotency(pub Option<Flaw>);

/// A known-bad variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The takeover does not recheck the row that it read.
    UncheckedTakeOver,
    /// Lease expiry uses the hosts' clocks, one of which is ahead.
    HostClock,
    /// A consumer that finds the row deleted after its insert failed reports "in progress".
    NoSecondTry,
    /// A release does not check the fencing token.
    UnfencedRelease,
    /// A renewal does not check the fencing token.
    UnfencedRenewal,
    /// A confirmation checks the fencing token.
    FencedConfirmation,
}

/// The row, the consumers and the history variables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    key: Key,
    stages: [Stage; TASKS as usize],
    tenures: Tenures,
    /// A confirmation was acknowledged, and its retention has not passed.
    remembered: bool,
    /// A claim was refused while the key was free.
    turned_away: bool,
}

/// A consumer's next step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Insert,
    Select,
    TakeOver,
    Handle,
    Confirm,
    Release,
}

/// One atomic step; a number names a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The next statement of `try_claim`.
    Claim(u8),
    /// The handler succeeds.
    Succeed(u8),
    /// The handler fails.
    Fail(u8),
    /// A renewal reaches the database, even after the handler has ended.
    Renew(u8),
    /// A confirmation reaches the database, perhaps not for the first time.
    Confirm(u8),
    /// A release reaches the database.
    Release(u8),
    /// The consumer is done, gives up, or is killed.
    Stop(u8),
    /// The database's clock passes the deadline.
    ClockAhead,
    /// The database's clock jumps back before the deadline.
    ClockBack,
    /// `purge_expired`.
    Purge,
}

impl Idempotency {
    fn has(self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }

    fn claim(self, state: &mut State, task: u8) -> Stage {
        let is_ahead = self.has(Flaw::HostClock) && task == 0;
        let owns = match state.stages[usize::from(task)] {
            Stage::Select if state.key == Key::Absent && !self.has(Flaw::NoSecondTry) => false,
            Stage::Select if state.key.is_expired() || is_ahead => return Stage::TakeOver,
            Stage::Select => {
                // A duplicate, or in progress. The next delivery starts over.
                state.turned_away |= state.key == Key::Absent;
                false
            }
            Stage::TakeOver if is_ahead || self.has(Flaw::UncheckedTakeOver) => {
                state.key = Key::Claimed(Lease::of(task));
                true
            }
            Stage::TakeOver => state.key.take_over(task),
            _ if state.key.insert(task) => true,
            _ => return Stage::Select,
        };
        if !owns {
            return Stage::Insert;
        }
        state.tenures.grant(task);
        Stage::Handle
    }

    /// Whether a statement leaves the row alone when a superseded consumer sends it.
    fn is_fenced(self, state: &State, statement: fn(u8) -> Action) -> bool {
        (0..TASKS)
            .filter(|task| state.tenures.of(*task) == Tenure::Superseded)
            .filter_map(|task| self.next_state(state, statement(task)))
            .all(|next| next.key == state.key)
    }

    /// Whether a free key gets one owner when all consumers claim it in lockstep.
    fn race_has_one_owner(self, state: &State) -> bool {
        let is_free = state.key == Key::Absent || state.key.is_expired();
        if !is_free || !state.stages.iter().all(|stage| stage.is_claiming()) {
            return true;
        }
        // Three statements each: insert, select and takeover.
        let race = (0..3).flat_map(|_| 0..TASKS).map(Action::Claim);
        let end = race.fold(*state, |state, step| self.next_state(&state, step).unwrap_or(state));
        end.count(Stage::Handle) == 1
    }
}

impl Stage {
    fn is_claiming(self) -> bool {
        matches!(self, Self::Insert | Self::Select | Self::TakeOver)
    }
}

impl State {
    fn count(&self, stage: Stage) -> usize {
        self.stages.iter().filter(|one| **one == stage).count()
    }

    fn is_superseded_at(&self, stage: Stage) -> bool {
        let is_superseded = |task| self.tenures.of(task) == Tenure::Superseded;
        self.tenures.count(Tenure::Held) == 1
            && (0..).zip(self.stages).any(|(task, at)| at == stage && is_superseded(task))
    }
}

impl Model for Idempotency {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([ClockAhead, ClockBack, Purge]);
        for step in [Claim, Succeed, Fail, Renew, Confirm, Release, Stop] {
            actions.extend((0..TASKS).map(step));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        let at = |task: u8| last.stages[usize::from(task)];
        match action {
            Action::Claim(task) if at(task).is_claiming() => {
                state.stages[usize::from(task)] = self.claim(&mut state, task);
            }
            Action::Succeed(task) if at(task) == Stage::Handle => {
                state.stages[usize::from(task)] = Stage::Confirm;
            }
            Action::Fail(task) if at(task) == Stage::Handle => {
                state.stages[usize::from(task)] = Stage::Release;
            }
            Action::Renew(task) if !at(task).is_claiming() => {
                if state.key.renew(task) {
                    state.tenures.set(task, Tenure::Held);
                } else if self.has(Flaw::UnfencedRenewal) {
                    state.key.lease()?.expired = false;
                }
            }
            Action::Confirm(task) if at(task) == Stage::Confirm => {
                if !self.has(Flaw::FencedConfirmation) || state.key.is_claimed_by(task) {
                    state.key.confirm();
                }
                state.tenures.set(task, Tenure::None);
                state.remembered = true;
            }
            Action::Release(task) if at(task) == Stage::Release => {
                if state.key.release(task) {
                    state.tenures.set(task, Tenure::None);
                } else if self.has(Flaw::UnfencedRelease) {
                    state.key = Key::Absent;
                }
            }
            Action::Stop(task) => {
                state.key.orphan(task);
                state.stages[usize::from(task)] = Stage::Insert;
                state.tenures.set(task, Tenure::None);
            }
            Action::ClockAhead => {
                state.tenures.move_clock(state.key.lease()?, true);
                state.remembered = false;
            }
            Action::ClockBack => state.tenures.move_clock(state.key.lease()?, false),
            Action::Purge if state.key.purge() => {}
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("ID-11: at most one owns a key", |_, state| {
                state.tenures.count(Tenure::Held) <= 1
            }),
            always("ID-11: a race for a free key has a winner", |model, state| {
                !state.turned_away && model.race_has_one_owner(state)
            }),
            always("ID-16: a release spares the successor's claim", |model, state| {
                model.is_fenced(state, Action::Release)
            }),
            always("BX-3: a renewal needs the token", |model, state| {
                model.is_fenced(state, Action::Renew)
            }),
            always("BX-3: what was done is recorded and stays so", |_, state| {
                !state.remembered || state.key == Key::Confirmed(Lease::UNHELD)
            }),
            sometimes("all race to take over", |_, state| {
                state.key.is_expired() && state.count(Stage::TakeOver) == usize::from(TASKS)
            }),
            sometimes("the row vanishes between insert and look", |_, state| {
                state.key == Key::Absent && state.count(Stage::Select) > 0
            }),
            sometimes("a release comes late", |_, state| state.is_superseded_at(Stage::Release)),
            sometimes("a confirmation comes late", |_, state| {
                state.is_superseded_at(Stage::Confirm)
            }),
            sometimes("two handlers run, one past its lease", |_, state| {
                state.count(Stage::Handle) == 2
            }),
        ]
    }
}
