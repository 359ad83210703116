//! Checks an error's chain of sources.

use std::{error::Error, iter::successors};

/// Returns the messages of an error and its sources, one per line.
///
/// # Panics
///
/// When a source repeats an earlier message.
pub fn said_once(error: &(dyn Error + 'static)) -> String {
    let mut said = String::new();
    for cause in successors(Some(error), |&cause| cause.source()) {
        let text = cause.to_string();
        assert!(!said.contains(&text), "{text:?} is said again after {said:?}");
        said = format!("{said}{text}\n");
    }
    said
}
