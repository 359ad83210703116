//! Reports exhausted records in the relay's health.
//!
//! Claims never return them and an operator can retry them at any time, so the store is polled.

use std::{panic::AssertUnwindSafe, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::{super::StuckRecord, notes::in_time, task::Core};

/// How often the store is asked. It may have to read the whole backlog for its answer.
const INTERVAL: Duration = Duration::from_secs(60);
/// How far they are counted.
const MOST: usize = 100;

/// When a relay looks for stuck records: once it first has nothing to do, and every [`INTERVAL`].
pub(super) struct StuckCheck {
    due: Instant,
    has_run: bool,
}

impl StuckCheck {
    pub(super) fn new() -> Self {
        Self { due: Instant::now() + INTERVAL, has_run: false }
    }

    pub(super) fn is_due(&self, is_idle: bool) -> bool {
        Instant::now() >= self.due || (is_idle && !self.has_run)
    }

    pub(super) async fn run(&mut self, core: &Core) {
        if core.lifecycle.is_closing() {
            return;
        }
        let asking = async {
            // The answer may take longer than the leases of unmarked records last.
            core.notes.write(&*core.store).await?;
            in_time(core.settings.lease, core.store.stuck(MOST + 1)).await
        };
        match AssertUnwindSafe(asking).catch_unwind().await {
            Ok(Ok(records)) => drop(core.stuck.send_replace(describe(&records))),
            // A store need not be able to list them, and one that is down fails the next pass.
            Ok(Err(error)) => tracing::debug!(%error, "listing stuck records failed"),
            Err(_) => tracing::error!("listing stuck records panicked"),
        }
        *self = Self { has_run: true, ..Self::new() };
    }
}

fn describe(records: &[StuckRecord]) -> Option<String> {
    let StuckRecord { id, last_error, .. } = records.first()?;
    let which = match records.len() {
        1 => format!("record {id:?} is stuck"),
        count @ ..=MOST => format!("{count} records are stuck, including {id:?}"),
        _ => format!("more than {MOST} records are stuck, including {id:?}"),
    };
    Some(format!("{which}: {}", last_error.as_deref().unwrap_or("no reason is recorded")))
}
