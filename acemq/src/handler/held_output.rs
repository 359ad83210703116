//! Holding a handler's output while its codec's store is unavailable.
//!
//! A pipeline step keeps its output until the store recovers, and other messages run until such outputs fill
//! the prefetch. A step in a transaction is rolled back instead, and runs again with exponential backoff.
//!
//! A responder holds a reply until the request's deadline, and answers other requests meanwhile. Without a
//! deadline, the attempt fails after 30 seconds, or at once if a quarter of the prefetch is waiting.

use super::{
    job::Job,
    store_outage::{Outage, wait_out},
    verdict::Verdict,
};
use crate::error::{Error, Result};

/// Calls `encode`, which has just failed with `error`, until its store has recovered.
pub(crate) async fn hold_output<T, F: Future<Output = Result<T>>>(
    job: &Job<'_>,
    error: &Error,
    encode: impl Fn() -> F,
) -> Result<T, Verdict> {
    // Other outputs may not need the store, or it may fail only for this one.
    job.source.release_slot();
    let turns = &job.cx.output_turns;
    let in_turn = || async {
        let turn = tokio::select! {
            biased;
            () = job.cx.interrupted() => return Ok(None),
            Ok(turn) = turns.free.acquire() => turn,
        };
        // The redelivery will produce its own output.
        if !job.source.is_open() {
            return Ok(None);
        }
        let encoded = encode().await;
        match encoded {
            Ok(_) => turns.grow(),
            Err(_) => turns.shrink(turn),
        }
        encoded.map(Some)
    };
    wait_out(job, Outage::after(job.cx, error), in_turn).await?.ok_or(Verdict::Interrupted)
}
