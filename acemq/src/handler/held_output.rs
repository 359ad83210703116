//! Holding a handler's output while its codec's store is unavailable.

use super::{
    job::Job,
    store_outage::{Outage, wait_out},
    verdict::Verdict,
};
use crate::error::{Error, Result};

/// Calls `encode`, which has just failed with `error`, until its store has recovered.
///
/// A consumer's held outputs take turns. Together they would overload a store that has just
/// recovered, and all exceed its timeout for ever.
pub(crate) async fn hold_output<T, F: Future<Output = Result<T>>>(
    job: &Job<'_>,
    error: &Error,
    encode: impl Fn() -> F,
) -> Result<T, Verdict> {
    // Other outputs may not need the store, or it may fail only for this one.
    job.source.release_slot();
    // Reported at once, because a silent store makes each turn last for minutes.
    let mut outage = Outage::new(job.cx);
    outage.report(error);
    let in_turn = || async {
        let _turn = tokio::select! {
            biased;
            () = job.cx.interrupted() => return Ok(None),
            turn = job.cx.output_turn.acquire() => turn,
        };
        // The redelivery will produce its own output.
        if !job.source.is_open() {
            return Ok(None);
        }
        encode().await.map(Some)
    };
    wait_out(job, outage, in_turn).await?.ok_or(Verdict::Returned)
}
