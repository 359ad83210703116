//! The messages of a batch that its handler has named as failed.

use std::{collections::HashSet, sync::Arc};

use super::handler::HandlerError;

/// Each has its index in the batch, and its own error.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailedItems(pub(crate) Vec<(usize, Arc<HandlerError>)>);

impl FailedItems {
    /// Fails with the reason if these are not messages of a batch of `len`.
    pub(crate) fn check(&self, len: usize) -> Result<(), String> {
        let mut seen = HashSet::new();
        let fault = match self.0.iter().find(|(index, _)| *index >= len || !seen.insert(*index)) {
            Some((index, _)) if *index < len => format!("names index {index} twice"),
            Some((index, _)) => format!("names index {index}, but the batch has a length of {len}"),
            None if self.0.is_empty() => "names no message; return `Ok` instead".to_owned(),
            None => return Ok(()),
        };
        let reason = format!("the handler's `failed_items` {fault}");
        // Its messages may succeed by themselves, which would hide the bug.
        tracing::error!("{reason}");
        Err(reason)
    }
}
