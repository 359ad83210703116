//! Changing many rows in batches, with progress and a final count.

use std::pin::pin;

use serde_json::json;
use tokio::{sync::watch, time::timeout};

use super::Store;
use crate::{
    failure::{Failure, Result, ignore_broken_pipe},
    output::counted,
};

/// The verb and noun that describe a change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    /// `purged`: also the name of the count in JSON.
    pub(crate) done: &'static str,
    /// `published record`.
    pub(crate) noun: &'static str,
}

impl Store<'_> {
    /// Runs work on about `expected` rows, which reports its total after each batch, and prints how
    /// many it changed. `--timeout` bounds each batch.
    ///
    /// Nothing is printed before the end, so that a closed pipe cannot leave the work half done.
    pub(crate) async fn in_batches(
        &self,
        Change { done, noun }: Change,
        expected: u64,
        work: impl AsyncFnOnce(&(dyn Fn(u64) + Sync)) -> acemq::Result<u64>,
    ) -> Result<u64> {
        let output = self.output();
        let progress = output.progress(Some(expected), done);
        let (sender, mut so_far) = watch::channel(0);
        let report = |total| _ = sender.send_replace(total);
        let mut work = pin!(work(&report));
        let ended = loop {
            tokio::select! {
                biased;
                () = self.interrupted() => break Err(Failure::interrupted()),
                ended = &mut work => break ended.map_err(|error| self.explain(error)),
                batch = timeout(self.timeout, so_far.changed()) => match batch {
                    Ok(_) => progress.set(*so_far.borrow()),
                    Err(_elapsed) => break Err(self.timed_out()),
                },
            }
        };
        drop(progress);
        let changed = ended.map_err(|failure| match *so_far.borrow() {
            0 => failure,
            so_far => failure
                .during(format!("{done} at least {so_far} of {}", counted(expected, noun)))
                .help("run it again for the rest"),
        })?;
        ignore_broken_pipe(if output.is_json() {
            output.object(&json!({ done: changed }))
        } else {
            output.line(format!("{done} {}", counted(changed, noun)))
        })?;
        Ok(changed)
    }
}
