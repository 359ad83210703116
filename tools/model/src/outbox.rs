//! Relays that race for one outbox record.
//!
//! Follows `acemq/src/outbox/relay` and the statements of `acemq-sql/src/sql/outbox.rs`. A task is
//! one pass of a relay, from its claim to its last statement; one relay has several at a time.

use stateright::{Model, Property};

use crate::lease::{Lease, TASKS, Tenure, Tenures};

const MAX_ATTEMPTS: u8 = 2;

/// The protocol, optionally with a flaw.
#[derive(Clone, Copy, Debug)]
pub struct Outbox(pub Option<Flaw>);

/// A known-bad variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The update does not recheck the row that it selected.
    UncheckedTake,
    /// Lease expiry uses the hosts' clocks, one of which is ahead.
    HostClock,
    /// A lease never expires.
    EndlessLease,
    /// The row is marked before the broker has the message.
    MarkBeforePublish,
    /// A missing confirm counts as success.
    MarkWithoutConfirm,
    /// Marking as published checks the fencing token.
    FencedMark,
    /// Recording a failure does not check the fencing token.
    UnfencedFailure,
    /// A release does not check the fencing token.
    UnfencedGiveBack,
    /// A renewal does not check the fencing token.
    UnfencedRenewal,
}

/// The row, the passes, the broker and the history variables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    row: Row,
    stages: [Stage; TASKS as usize],
    /// Messages in the queue, counted up to 2.
    queued: u8,
    tenures: Tenures,
    /// The store has acknowledged `mark_published`.
    marked: bool,
    /// A deadline has passed, or a confirm was lost.
    disturbed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Row {
    published: bool,
    attempts: u8,
    /// `locked_by` and `locked_until`.
    lease: Option<Lease>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Idle,
    Picked,
    Claimed,
    Marking(Mark),
}

/// The mark that a pass has to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Mark {
    Published,
    Failed,
    Released,
}

/// The outcome of a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Queued and confirmed.
    Confirmed,
    /// Queued, and the confirm is lost.
    Unconfirmed,
    /// Lost in transit, or never sent.
    Lost,
    /// The record is at fault: unroutable, rejected or too large.
    Refused,
}

/// One atomic step; a number names a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The select finds the row free.
    Pick(u8),
    /// The update claims the row if it is still free.
    Take(u8),
    /// The record is published, whether or not the lease still holds.
    Publish(u8, Outcome),
    /// A renewal reaches the database, even after the mark.
    Renew(u8),
    /// The mark reaches the database, possibly as a retry.
    Write(u8),
    /// The pass is done, gives up, or is killed.
    Stop(u8),
    /// The database's clock passes the deadline.
    ClockAhead,
    /// The database's clock jumps back before the deadline.
    ClockBack,
}

impl Outbox {
    fn has(self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }

    /// `published_at IS NULL AND attempts < max AND (locked_until IS NULL OR locked_until <= now)`
    fn is_free(self, row: Row, task: u8) -> bool {
        let has_run_out = |lease: Lease| match self.0 {
            Some(Flaw::EndlessLease) => false,
            Some(Flaw::HostClock) if task == 0 => true,
            _ => lease.expired,
        };
        !row.published && row.attempts < MAX_ATTEMPTS && row.lease.is_none_or(has_run_out)
    }

    fn publish(self, state: &mut State, outcome: Outcome) -> Mark {
        if matches!(outcome, Outcome::Confirmed | Outcome::Unconfirmed) {
            state.queued = (state.queued + 1).min(2);
        }
        state.disturbed |= outcome == Outcome::Unconfirmed;
        match outcome {
            Outcome::Confirmed => Mark::Published,
            Outcome::Refused => Mark::Failed,
            Outcome::Unconfirmed | Outcome::Lost if self.has(Flaw::MarkWithoutConfirm) => {
                Mark::Published
            }
            Outcome::Unconfirmed | Outcome::Lost => Mark::Released,
        }
    }

    /// The statements `publish`, `fail` and `give_back`.
    fn write(self, row: Row, task: u8, mark: Mark) -> Row {
        let has_token = row.has_token_of(task);
        match mark {
            _ if row.published => row,
            Mark::Published if has_token || !self.has(Flaw::FencedMark) => {
                Row { published: true, lease: None, ..row }
            }
            Mark::Failed if has_token || self.has(Flaw::UnfencedFailure) => {
                let attempts = (row.attempts + 1).min(MAX_ATTEMPTS);
                Row { attempts, lease: Some(Lease::UNHELD), ..row }
            }
            Mark::Released if has_token || self.has(Flaw::UnfencedGiveBack) => {
                Row { lease: None, ..row }
            }
            _ => row,
        }
    }

    /// Whether one new pass publishes the record after all relays are killed and the lease expires.
    fn recovers(self, state: &State) -> bool {
        use Action::*;
        let pass = [ClockAhead, Pick(0), Take(0), Publish(0, Outcome::Confirmed), Write(0)];
        let steps = (0..TASKS).map(Stop).chain(pass);
        let end = steps.fold(*state, |state, step| self.next_state(&state, step).unwrap_or(state));
        end.row.published && end.queued > 0
    }

    /// Whether superseded passes leave the row unchanged, except for marking it published.
    fn is_fenced(self, state: &State) -> bool {
        let is_void = |step| self.next_state(state, step).is_none_or(|next| next.row == state.row);
        state.superseded().all(|(task, stage)| {
            is_void(Action::Renew(task))
                && (stage == Stage::Marking(Mark::Published) || is_void(Action::Write(task)))
        })
    }
}

impl Row {
    fn has_token_of(self, task: u8) -> bool {
        self.lease.is_some_and(|lease| lease.has_token_of(task))
    }
}

impl State {
    fn superseded(&self) -> impl Iterator<Item = (u8, Stage)> {
        (0..).zip(self.stages).filter(|(task, _)| self.tenures.of(*task) == Tenure::Superseded)
    }

    fn is_late_with(&self, mark: Mark) -> bool {
        self.tenures.count(Tenure::Held) == 1
            && self.superseded().any(|(_, stage)| stage == Stage::Marking(mark))
    }
}

impl Model for Outbox {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use {Action::*, Outcome::*};
        actions.extend([ClockAhead, ClockBack]);
        for (task, stage) in (0..).zip(state.stages) {
            match stage {
                Stage::Idle => actions.push(Pick(task)),
                Stage::Picked => actions.extend([Take(task), Stop(task)]),
                Stage::Claimed => {
                    let outcomes = [Confirmed, Unconfirmed, Lost, Refused];
                    actions.extend(outcomes.map(|outcome| Publish(task, outcome)));
                    actions.extend([Renew(task), Stop(task)]);
                }
                Stage::Marking(_) => actions.extend([Write(task), Renew(task), Stop(task)]),
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        let at = |task: u8| last.stages[usize::from(task)];
        match action {
            Action::Pick(task) if self.is_free(last.row, task) => {
                state.stages[usize::from(task)] = Stage::Picked;
            }
            // An update that finds nothing ends the pass, as `Stop` does.
            Action::Take(task) if self.is_free(last.row, task) || self.has(Flaw::UncheckedTake) => {
                state.row.lease = Some(Lease::of(task));
                state.row.published |= self.has(Flaw::MarkBeforePublish);
                state.stages[usize::from(task)] = Stage::Claimed;
                state.tenures.grant(task);
            }
            Action::Publish(task, outcome) if at(task) == Stage::Claimed => {
                state.stages[usize::from(task)] = Stage::Marking(self.publish(&mut state, outcome));
            }
            Action::Renew(task) if last.row.has_token_of(task) => {
                state.row.lease = Some(Lease::of(task));
                state.tenures.set(task, Tenure::Held);
            }
            Action::Renew(_) if self.has(Flaw::UnfencedRenewal) => {
                state.row.lease.as_mut()?.expired = false;
            }
            Action::Write(task) => {
                let Stage::Marking(mark) = at(task) else { return None };
                state.row = self.write(last.row, task, mark);
                state.marked |= mark == Mark::Published;
                if last.row.has_token_of(task) {
                    // It may repeat the write after another pass has claimed the row.
                    state.tenures.set(task, Tenure::Lapsed);
                }
            }
            Action::Stop(task) => {
                if let Some(lease) = &mut state.row.lease {
                    lease.orphan(task);
                }
                state.stages[usize::from(task)] = Stage::Idle;
                state.tenures.set(task, Tenure::None);
            }
            Action::ClockAhead => {
                state.tenures.move_clock(state.row.lease.as_mut()?, true);
                state.disturbed = true;
            }
            Action::ClockBack => state.tenures.move_clock(state.row.lease.as_mut()?, false),
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = (Property::<Self>::always, Property::<Self>::sometimes);
        vec![
            always("OB-4: at most one holds a record", |_, state| {
                state.tenures.count(Tenure::Held) <= 1
            }),
            always("OB-5: what killed relays leave goes out", |model, state| {
                state.row.attempts == MAX_ATTEMPTS || model.recovers(state)
            }),
            always("OB-8: first published, then marked", |_, state| {
                !state.row.published || state.queued > 0
            }),
            always("OB-24: nothing goes out twice without a fault", |_, state| {
                state.disturbed || state.queued <= 1
            }),
            always("BX-3: a superseded claim changes nothing", |model, state| {
                model.is_fenced(state)
            }),
            always("BX-3: what was published is recorded and stays so", |_, state| {
                !state.marked || state.row.published
            }),
            sometimes("all pick the same row", |_, state| {
                state.stages == [Stage::Picked; TASKS as usize]
            }),
            sometimes("a relay is killed between publish and mark", |_, state| {
                let is_deserted = state.stages == [Stage::Idle; TASKS as usize];
                is_deserted && state.queued == 1 && !state.row.published && !state.disturbed
            }),
            sometimes("a record goes out twice", |_, state| state.queued == 2),
            sometimes("a record is exhausted", |_, state| state.row.attempts == MAX_ATTEMPTS),
            sometimes("a mark comes late", |_, state| state.is_late_with(Mark::Published)),
            sometimes("a failure comes late", |_, state| state.is_late_with(Mark::Failed)),
            sometimes("a give-back comes late", |_, state| state.is_late_with(Mark::Released)),
        ]
    }
}
