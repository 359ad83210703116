//! Named crash points, at which a worker aborts as abruptly as if killed.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use clap::ValueEnum;

use crate::ledger::{Event, Ledger};

/// The maximum time that a statement runs before the worker aborts during it.
const MAX_IN_FLIGHT_MICROS: u64 = 2_000;

/// A crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum CrashPoint {
    /// Written but not committed.
    BeforeCommit,
    /// During the commit.
    InCommit,
    /// Committed but not recorded in the ledger.
    AfterCommit,
    /// Claimed but not started.
    AfterClaim,
    /// Published but not marked.
    BeforeMark,
    /// During the mark.
    InMark,
    /// Marked, before the store call returns to the relay.
    AfterMark,
    /// In the handler, before its effect.
    InHandler,
    /// The effect is applied but not confirmed.
    BeforeConfirm,
    /// During the confirmation.
    InConfirm,
    /// Confirmed but not acknowledged.
    AfterConfirm,
}

impl CrashPoint {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// Aborts the process on its n-th visit to a crash point.
pub(crate) struct Fuse {
    at: Option<(CrashPoint, AtomicU32)>,
    pub(super) ledger: Arc<Ledger>,
    random: Mutex<fastrand::Rng>,
}

impl Fuse {
    pub(crate) fn new(
        at: Option<(CrashPoint, u32)>,
        ledger: Arc<Ledger>,
        random: fastrand::Rng,
    ) -> Self {
        let at = at.map(|(point, nth)| (point, AtomicU32::new(nth)));
        Self { at, ledger, random: Mutex::new(random) }
    }

    /// Aborts if this is the chosen visit to the chosen point.
    pub(crate) fn reached<'a>(&self, point: CrashPoint, ids: impl Iterator<Item = &'a str>) {
        if self.is_due(point) {
            self.die(ids);
        }
    }

    /// Runs `work`. On the chosen visit, aborts after a random time or when it completes.
    pub(crate) async fn during<'a, T>(
        &self,
        point: CrashPoint,
        ids: impl Iterator<Item = &'a str>,
        work: impl Future<Output = T>,
    ) -> T {
        if !self.is_due(point) {
            return work.await;
        }
        let micros = {
            let mut random = self.random.lock().unwrap_or_else(PoisonError::into_inner);
            random.u64(..MAX_IN_FLIGHT_MICROS)
        };
        let mut work = std::pin::pin!(work);
        let _ = tokio::time::timeout(Duration::from_micros(micros), &mut work).await;
        self.die(ids)
    }

    fn is_due(&self, point: CrashPoint) -> bool {
        // Several tasks call this concurrently. Only the one that counts down from 1 aborts.
        self.at.as_ref().is_some_and(|(at, nth)| {
            *at == point
                && nth.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1))
                    == Ok(1)
        })
    }

    fn die<'a>(&self, ids: impl Iterator<Item = &'a str>) -> ! {
        self.ledger.record(Event::Dying, ids);
        std::process::abort()
    }
}
