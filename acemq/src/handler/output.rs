//! Publishing a handler's output before its input is acknowledged.

use super::{
    ack::{Forward, HeldOutput},
    held_output::hold_output,
    job::Job,
    pacing::Target,
    verdict::Verdict,
};
use crate::{
    connection::WaitBudget,
    error::{ErrorKind, chain},
};

pub(super) async fn forward_after_outage(job: &Job<'_>, held: HeldOutput) -> Verdict {
    match hold_output(job, &held.error, held.encode).await {
        Ok(Ok(output)) => forward(job, output).await,
        Ok(Err(error)) => error.into(),
        Err(verdict) => verdict,
    }
}

pub(super) async fn forward(job: &Job<'_>, Forward { message, target }: Forward) -> Verdict {
    // The redelivery will be forwarded instead.
    if !job.source.is_open() {
        return Verdict::Interrupted;
    }
    let publish = async {
        // The slot is kept until the message is written, which preserves the order. Only the
        // confirms are awaited concurrently.
        let pending = message.start_publish(&mut WaitBudget::default()).await?;
        job.source.release_slot();
        pending.finish().await
    };
    let error = tokio::select! {
        biased;
        () = job.cx.lifecycle.abort.cancelled() => return Verdict::Interrupted,
        published = publish => published.err(),
    };
    let target = Target::Named(target);
    let Some(error) = error else {
        job.cx.pacing.succeeded(&target);
        return Verdict::Accepted;
    };
    let reason = format!("it was handled and did not arrive at {target}: {}", chain(&error));
    match error.kind() {
        ErrorKind::TooLarge => Verdict::Fatal(reason),
        ErrorKind::Closed => Verdict::Interrupted,
        // A broker or network outage uses no attempt.
        _ if error.is_transient() => Verdict::ForwardFailed { target, reason },
        _ => Verdict::failed(reason),
    }
}
