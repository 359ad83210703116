//! The fuzz target for stored journals.

use std::time::UNIX_EPOCH;

use super::journal::{Journal, cause::FailureCause};

/// Checks that any journal that parses can be finished, whether its steps succeed or fail, and
/// round-trips after every action.
pub(crate) fn resume(state: &str) {
    let Ok(journal) = Journal::parse(state) else { return };
    finish(journal.clone(), true);
    finish(journal, false);
}

fn finish(mut journal: Journal, steps_succeed: bool) {
    // One iteration per step, one for a failure, and one that finds no action left.
    let has_finished = (0..journal.steps.len() + 2).any(|_| {
        assert_eq!(Journal::parse(&journal.to_json()).as_ref(), Ok(&journal));
        let Some(action) = journal.next_action(|_, _| true) else { return true };
        journal.count_crashes(action, u32::MAX, true);
        journal.start_attempt(action, UNIX_EPOCH);
        journal.attempts(action).age(UNIX_EPOCH);
        if steps_succeed || action.is_compensation() {
            journal.record_success(action, "null".into(), UNIX_EPOCH);
        } else {
            journal.give_up(action, FailureCause::Failed, true);
        }
        false
    });
    assert!(has_finished, "{journal:?}");
}
