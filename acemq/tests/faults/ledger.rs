//! An external record of each message: its publish result and its deliveries.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use acemq::Error;

/// A message's publish result, over all its attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Told {
    /// Nothing yet.
    #[default]
    Nothing,
    /// It was not published.
    Refused,
    /// It may have been published.
    Ambiguous,
    /// It is in a queue.
    Confirmed,
}

impl Told {
    pub(crate) fn by<T>(sent: Result<T, &Error>) -> Self {
        match sent {
            Ok(_) => Self::Confirmed,
            Err(error) if error.may_have_been_published() => Self::Ambiguous,
            Err(_) => Self::Refused,
        }
    }
}

/// One message's account.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Account {
    pub(crate) told: Told,
    /// How often it was passed to a handler.
    pub(crate) handled: u64,
    /// How often the broker had delivered it before.
    pub(crate) redelivered: u64,
    /// How often a handler failed on purpose, before its effect.
    pub(crate) failed: u64,
    /// How often it took effect.
    pub(crate) effects: u64,
}

/// The accounts of all messages, shared by clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger(Arc<Mutex<BTreeMap<String, Account>>>);

impl Ledger {
    /// Records a publish result. A later refusal does not override an earlier ambiguous result.
    pub(crate) fn told(&self, key: &str, told: Told) {
        let mut accounts = self.accounts();
        let account = accounts.entry(key.to_owned()).or_default();
        account.told = account.told.max(told);
    }

    pub(crate) fn handled(&self, key: &str, redelivered: bool) {
        let mut accounts = self.accounts();
        let account = accounts.entry(key.to_owned()).or_default();
        account.handled += 1;
        account.redelivered += u64::from(redelivered);
    }

    pub(crate) fn failed(&self, key: &str) {
        self.accounts().entry(key.to_owned()).or_default().failed += 1;
    }

    pub(crate) fn effect(&self, key: &str) {
        self.accounts().entry(key.to_owned()).or_default().effects += 1;
    }

    /// How many confirmed messages have had no effect yet.
    pub(crate) fn outstanding(&self) -> usize {
        let waits = |account: &&Account| account.told == Told::Confirmed && account.effects == 0;
        self.accounts().values().filter(waits).count()
    }

    pub(crate) fn accounts(&self) -> MutexGuard<'_, BTreeMap<String, Account>> {
        self.0.lock().unwrap()
    }
}
