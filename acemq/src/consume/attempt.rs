//! Reports each attempt, including in-place retries, to metrics, logs and interceptors.

use tokio::time::Instant;
use tracing::Span;

use super::{
    Settlement,
    handle::{Judged, Verdict},
    interceptor,
    message::Received,
    runtime::Core,
};
use crate::telemetry::{Cause, ConsumeOutcome, MessageSpan};

pub(super) struct Attempt {
    begun: Instant,
    span: MessageSpan,
}

impl Attempt {
    pub(super) fn begin(core: &Core, received: &Received) -> Self {
        core.meter.attempted(received.envelope.attempt);
        let span = MessageSpan::process(&core.client, received, None);
        Self { begun: Instant::now(), span }
    }

    /// What happens during it belongs into this.
    pub(super) fn span(&self) -> Span {
        self.span.span().clone()
    }

    /// Tells everybody how it ended.
    pub(super) fn settled(mut self, core: &Core, judged: &Judged, settlement: Settlement) {
        core.counters.settled(settlement);
        let outcome = outcome(settlement);
        let message_type = judged.received.envelope.message_type();
        core.meter.settled(message_type, outcome, self.begun.elapsed());
        let span = self.span();
        let returned = (settlement == Settlement::Returned)
            .then_some("the message was not acknowledged and will be redelivered");
        self.span.end(outcome, reason(&judged.verdict).or(returned).map(Cause::Reason));
        if let Some(seen) = &judged.seen {
            let _within = span.enter();
            interceptor::after_handle(core.client.consume_interceptors(), seen, settlement);
        }
    }
}

fn reason(verdict: &Verdict) -> Option<&str> {
    match verdict {
        Verdict::Failed { reason } | Verdict::Unsent { reason, .. } => Some(reason),
        Verdict::Rejected { text }
        | Verdict::Unmovable { text }
        | Verdict::Parked { text }
        | Verdict::Undecodable { text } => Some(text),
        Verdict::Accepted
        | Verdict::Duplicate
        | Verdict::InProgress
        | Verdict::Returned
        | Verdict::Unknown => None,
    }
}

fn outcome(settlement: Settlement) -> ConsumeOutcome {
    match settlement {
        Settlement::Acknowledged => ConsumeOutcome::Acked,
        Settlement::Retried => ConsumeOutcome::Retried,
        Settlement::Rejected => ConsumeOutcome::Rejected,
        Settlement::DeadLettered => ConsumeOutcome::DeadLettered,
        Settlement::Parked => ConsumeOutcome::Parked,
        Settlement::InProgress => ConsumeOutcome::InProgress,
        Settlement::Returned | Settlement::Halted => ConsumeOutcome::Failed,
    }
}
