//! Every state of each model is visited, and every known-bad variant is caught.
//!
//! With `--nocapture` the counts and the counterexamples are printed.
#![cfg(test)]

use std::{collections::BTreeSet, fmt::Debug, hash::Hash};

use model::{
    batch::{self, Batch},
    idempotency::{self, Idempotency},
    outbox::{self, Outbox},
    settlement::{self, Settlement},
};
use stateright::{Checker as _, Expectation, HasDiscoveries, Model};

trait Checked:
    Model<State: Clone + Debug + Hash + PartialEq + Send + Sync, Action: Clone + Debug + PartialEq>
    + Copy
    + Debug
    + Send
    + Sync
    + 'static
{
    /// Every property holds, and the state count matches the documentation.
    fn verify(self) {
        let checker = self.checker().spawn_bfs().join();
        checker.assert_properties();
        let counts = format!("| {} | {} |", checker.unique_state_count(), checker.state_count());
        println!("{self:?}: states and transitions {counts}");
        let page = include_str!("../README.md");
        assert!(page.contains(&counts), "tools/model/README.md is to say {counts} of {self:?}");
    }

    /// Each flaw violates its property, and every promise has such a flaw.
    fn refute<F>(with: fn(Option<F>) -> Self, flaws: impl IntoIterator<Item = (F, &'static str)>) {
        let mut unbroken = with(None).properties();
        unbroken.retain(|property| property.expectation == Expectation::Always);
        for (flaw, name) in flaws {
            let model = with(Some(flaw));
            let found = HasDiscoveries::AnyOf(BTreeSet::from([name]));
            let checker = model.checker().finish_when(found).spawn_bfs().join();
            let path = checker.discovery(name).unwrap_or_else(|| panic!("{model:?} keeps {name}"));
            // The checker's path may continue past the first violating state.
            let holds = model.property(name).condition;
            let sound = path.into_vec().into_iter().take_while(|(state, _)| holds(&model, state));
            let steps: Vec<_> = sound.filter_map(|(_, action)| action).collect();
            println!("{model:?} breaks {name:?} after {steps:?}");
            unbroken.retain(|property| property.name != name);
        }
        assert_eq!(unbroken.first().map(|property| property.name), None, "no variant breaks it");
    }
}

impl Checked for Batch {}
impl Checked for Outbox {}
impl Checked for Idempotency {}
impl Checked for Settlement {}

#[test]
fn outbox_model_holds_invariants() {
    Outbox(None).verify();
}

#[test]
fn idempotency_model_holds_invariants() {
    Idempotency(None).verify();
}

#[test]
fn settlement_model_holds_invariants() {
    Settlement(None).verify();
}

#[test]
fn every_flawed_outbox_has_a_counterexample() {
    use outbox::Flaw::*;
    let flaws = [
        (UncheckedTake, "OB-4: at most one holds a record"),
        (HostClock, "OB-4: at most one holds a record"),
        (EndlessLease, "OB-5: what killed relays leave goes out"),
        (MarkBeforePublish, "OB-8: first published, then marked"),
        (MarkWithoutConfirm, "OB-8: first published, then marked"),
        (UncheckedTake, "OB-24: nothing goes out twice without a fault"),
        (UnfencedFailure, "BX-3: a superseded claim changes nothing"),
        (UnfencedGiveBack, "BX-3: a superseded claim changes nothing"),
        (UnfencedRenewal, "BX-3: a superseded claim changes nothing"),
        (FencedMark, "BX-3: what was published is recorded and stays so"),
    ];
    Checked::refute(Outbox, flaws);
}

#[test]
fn every_flawed_idempotency_store_has_a_counterexample() {
    use idempotency::Flaw::*;
    let flaws = [
        (UncheckedTakeOver, "ID-11: at most one owns a key"),
        (HostClock, "ID-11: at most one owns a key"),
        (NoSecondTry, "ID-11: a race for a free key has a winner"),
        (UnfencedRelease, "ID-16: a release spares the successor's claim"),
        (UnfencedRenewal, "BX-3: a renewal needs the token"),
        (FencedConfirmation, "BX-3: what was done is recorded and stays so"),
        (UnfencedRelease, "BX-3: what was done is recorded and stays so"),
    ];
    Checked::refute(Idempotency, flaws);
}

#[test]
fn every_flawed_settlement_has_a_counterexample() {
    use settlement::Flaw::*;
    let flaws = [
        (ReleaseAfterSuccess, "ID-1: handled once unless a lease runs out"),
        (InProgressIsDuplicate, "ID-5: only what was handled is a duplicate"),
        (InProgressIsFailure, "ID-5: only a failure costs an attempt"),
        (EndlessLease, "ID-6: going round comes to an end"),
        (ConfirmBeforeHandler, "RT-3: the message is never lost"),
        (AckBeforeCopy, "RT-3: the message is never lost"),
        (AckWithoutConfirm, "RT-3: the message is never lost"),
    ];
    Checked::refute(Settlement, flaws);
}

#[test]
fn batch_model_holds_invariants() {
    Batch(None).verify();
}

#[test]
fn every_flawed_batch_has_a_counterexample() {
    use batch::Flaw::*;
    let lost = "BX-13: an acknowledged message has taken effect";
    let flaws = [
        (RepeatedKey, "BX-13: nothing takes effect twice"),
        (RepeatIsDuplicate, lost),
        (LockedIsDuplicate, lost),
        (KeysCommitFirst, lost),
        (AckBeforeCommit, lost),
        (UnknownIsSuccess, lost),
        (BatchUsesAttempts, "RT-9: only the message at fault uses an attempt"),
    ];
    Checked::refute(Batch, flaws);
}
