//! Reconstructs the leases on each order from the workers' ledgers.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use super::History;
use crate::{
    fleet::Exit,
    ledger::{Event, Line, Moment},
    role::Role,
};

/// The tolerance for databases that truncate times to milliseconds.
const ROUNDING: Duration = Duration::from_millis(5);

/// One process's lease on one order, from the claim to its end.
#[derive(Clone, Debug)]
pub(crate) struct Hold<'a> {
    pub(crate) process: &'a str,
    /// Whether the process was killed or aborted at a crash point.
    pub(crate) holder_was_killed: bool,
    claimed: Span,
    renewed: Vec<Span>,
    pub(crate) end: End,
    /// Whether its end is recorded on a later hold of the same process. Ledgers do not name the
    /// lease.
    pub(crate) ended_as_later: bool,
    /// Whether the handler started.
    handled: bool,
    handler_failed: bool,
    effect_at: Option<Moment>,
}

/// The end of a hold, as recorded by its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Marked or confirmed, at this time at the latest.
    Done(Moment),
    /// Released, at this time at the earliest.
    Released(Moment),
    /// The mark or confirmation returned an error, but may have taken effect.
    Unsure,
    /// The ledger records no end.
    Open,
}

/// The interval within which an operation took effect.
#[derive(Clone, Copy, Debug)]
struct Span {
    from: Moment,
    to: Moment,
}

impl Span {
    fn of(line: &Line) -> Self {
        Self { from: line.from, to: line.to }
    }
}

/// The holds on each order, oldest first.
pub(crate) struct Holds<'a>(pub(crate) BTreeMap<&'a str, Vec<Hold<'a>>>);

impl<'a> Holds<'a> {
    /// Collects the holds of a role's workers.
    pub(crate) fn of(history: &'a History, role: Role) -> Self {
        let mut holds: BTreeMap<&str, Vec<Hold<'_>>> = BTreeMap::new();
        for (process, lines) in history.processes.iter().filter(|(process, _)| process.role == role)
        {
            let killed = process.ending != Exit::Closed;
            let mut current: HashMap<&str, Hold<'_>> = HashMap::new();
            for line in lines {
                for id in &line.ids {
                    if line.event == Event::Claimed {
                        let hold = Hold::new(&process.name, killed, Span::of(line));
                        // A process can claim again after its own lease has expired.
                        if let Some(mut before) = current.insert(id, hold) {
                            before.ended_as_later = before.handled && every_run_ends(lines, id);
                            holds.entry(id).or_default().push(before);
                        }
                    } else if let Some(hold) = current.get_mut(&**id) {
                        hold.record(line);
                    }
                }
            }
            for (id, hold) in current {
                holds.entry(id).or_default().push(hold);
            }
        }
        for of_one in holds.values_mut() {
            of_one.sort_by_key(|hold| hold.claimed.to);
        }
        Self(holds)
    }

    pub(crate) fn on(&self, id: &str) -> &[Hold<'a>] {
        self.0.get(id).map_or(&[], Vec::as_slice)
    }

    /// Finds claims that were granted during another lease, or after the work was done.
    pub(crate) fn faults(&self, lease: Duration) -> Vec<(&'a str, String)> {
        let mut faults = Vec::new();
        for (id, holds) in &self.0 {
            for (n, later) in holds.iter().enumerate().skip(1) {
                let claimed = later.claimed;
                let earlier = &holds[..n];
                let done =
                    |hold: &&Hold<'_>| matches!(hold.end, End::Done(at) if at < claimed.from);
                if let Some(done) = earlier.iter().find(done) {
                    let text =
                        format!("{} was done with it, and {} got it", done.process, later.process);
                    faults.push((*id, text));
                }
                let before = &earlier[n - 1];
                let until = before.until(claimed, lease);
                // A stalled process records its claim late, so `later` may really be first.
                let was_first = later.until(before.claimed, lease) <= before.claimed.to;
                if claimed.to.later(ROUNDING) < until && !was_first {
                    let early = until.since(claimed.to);
                    let text = format!(
                        "{} got it {early:?} before the lease of {} ran out",
                        later.process, before.process
                    );
                    faults.push((*id, text));
                }
            }
        }
        faults
    }

    /// The longest time from the expiry of a killed holder's lease to the next claim.
    pub(crate) fn longest_wait_after_kill(&self, lease: Duration) -> Duration {
        let waits = self.0.values().flat_map(|holds| holds.windows(2)).filter_map(|pair| {
            let [before, after] = pair else { return None };
            let abandoned = before.holder_was_killed && before.end == End::Open;
            abandoned.then(|| after.claimed.to.since(before.until(after.claimed, lease)))
        });
        waits.max().unwrap_or_default()
    }

    /// The median time between a handler's effect and its confirmation. A crash in this window
    /// duplicates the effect.
    pub(crate) fn window(&self) -> Duration {
        let all = self.0.values().flatten();
        let mut windows: Vec<Duration> = all.filter_map(Hold::window).collect();
        windows.sort_unstable();
        windows.get(windows.len() / 2).copied().unwrap_or_default()
    }

    /// Counts the leases that expired while their holder was alive, because it or the database
    /// stalled.
    pub(crate) fn lapses(&self) -> usize {
        self.0.values().map(|holds| lapses(holds)).sum()
    }
}

/// Whether each run of the handler for this order was followed by a confirmation or a release.
fn every_run_ends(lines: &[Line], id: &str) -> bool {
    let events =
        lines.iter().flat_map(|line| line.ids.iter().filter(|it| *it == id).map(|_| line.event));
    let running = events.fold(0_usize, |running, event| match event {
        Event::Handling => running + 1,
        Event::Done | Event::Releasing | Event::Unsure => running.saturating_sub(1),
        _ => running,
    });
    running == 0
}

/// Counts the leases on one order that expired while their holder was alive.
pub(crate) fn lapses(holds: &[Hold<'_>]) -> usize {
    let lapsed = |pair: &&[Hold<'_>]| {
        let (before, claimed) = (&pair[0], pair[1].claimed);
        match before.end {
            End::Done(at) => at > claimed.from,
            End::Released(at) => at > claimed.to,
            End::Unsure => false,
            End::Open => !before.holder_was_killed,
        }
    };
    holds.windows(2).filter(lapsed).count()
}

impl<'a> Hold<'a> {
    fn new(process: &'a str, holder_was_killed: bool, claimed: Span) -> Self {
        Self {
            process,
            holder_was_killed,
            claimed,
            renewed: Vec::new(),
            end: End::Open,
            ended_as_later: false,
            handled: false,
            handler_failed: false,
            effect_at: None,
        }
    }

    fn record(&mut self, line: &Line) {
        match line.event {
            Event::Renewed => self.renewed.push(Span::of(line)),
            Event::Done => self.end = End::Done(line.to),
            Event::Releasing | Event::Failing => self.end = End::Released(line.from),
            Event::Unsure => self.end = End::Unsure,
            Event::Handling => self.handled = true,
            Event::HandlerFailed => self.handler_failed = true,
            Event::Handled => self.effect_at = Some(line.to),
            Event::Began
            | Event::Doomed
            | Event::Committed
            | Event::Scheduled
            | Event::Cancelled
            | Event::NotCancelled
            | Event::Unavailable
            | Event::Claimed
            | Event::Batched
            | Event::Dying
            | Event::Doubled
            | Event::Delayed
            | Event::Redirected
            | Event::Redelivered => {}
        }
    }

    /// Returns the earliest time at which the claim `later` is allowed. Only renewals that
    /// certainly preceded it count.
    fn until(&self, later: Span, lease: Duration) -> Moment {
        match self.end {
            End::Released(at) if at <= later.to => at,
            End::Done(_) | End::Released(_) | End::Unsure | End::Open => {
                let before = self.renewed.iter().filter(|renewed| renewed.to <= later.from);
                // A renewal after the expiry may have found the claim gone.
                before.fold(self.claimed.from.later(lease), |until, renewed| {
                    if renewed.to <= until { renewed.from.later(lease) } else { until }
                })
            }
        }
    }

    fn window(&self) -> Option<Duration> {
        match (self.effect_at, self.end) {
            (Some(effect), End::Done(at)) => Some(at.since(effect)),
            _ => None,
        }
    }

    /// Whether the mark or confirmation is not known to have succeeded.
    pub(crate) fn was_interrupted(&self) -> bool {
        !matches!(self.end, End::Done(_))
    }

    /// Whether the handler started, and a kill or its failure prevented the confirmation.
    pub(crate) fn was_interrupted_in_handler(&self) -> bool {
        self.handled && self.was_interrupted() && (self.holder_was_killed || self.handler_failed)
    }
}
