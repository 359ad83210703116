//! Publishes one record and classifies the outcome.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use crate::{
    connection::{Client, PendingConfirm, WaitBudget},
    error::{Error, ErrorKind, Result},
    outbox::{
        properties::deduct_from_expiration,
        store::{ClaimedRecord, FailedRecord, RecordClaim},
    },
    telemetry::{MessageSpan, Operation, OutboxMeter, OutboxOutcome, SpanEvent},
    util::clock::Clock,
};

/// The bounds of a failed record's retry delay, which doubles with each attempt.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

pub(super) enum RecordOutcome {
    /// Routed and confirmed, `lag` after the record was created and `waited` after its send began.
    Published { claim: RecordClaim, lag: Duration, waited: Duration },
    /// Failed with an error that uses an attempt.
    Failed { failure: FailedRecord, attempt: u32, error: Error },
    /// Interrupted by an outage, which uses no attempt.
    Released { claim: RecordClaim, error: Error },
    /// Not sent, to preserve the order.
    Skipped(RecordClaim),
}

impl RecordOutcome {
    pub(super) fn is_published(&self) -> bool {
        matches!(self, Self::Published { .. })
    }
}

/// A record that awaits its publisher confirm, or could not be sent.
pub(super) struct PendingRecord {
    claim: RecordClaim,
    attempts: u32,
    sent: Result<(PendingConfirm, SystemTime)>,
    started_at: Instant,
    clock: Clock,
    meter: OutboxMeter,
    span: MessageSpan,
}

impl PendingRecord {
    /// Sends the record without waiting for its confirm.
    pub(super) async fn send(
        client: &Client,
        record: ClaimedRecord,
        budget: &mut WaitBudget,
    ) -> Self {
        let age = record.age();
        let (claim, attempts, content) = record.into_parts();
        let meter = match &content {
            Ok(record) => client.meters().of_records(record.exchange(), record.routing_key()),
            Err(_) => client.meters().of_unreadable_records(),
        };
        let mut span = MessageSpan::none();
        let started_at = Instant::now();
        let sent = async {
            let record = content?;
            let created_at = record.created_at();
            let mut message = record.into_outgoing()?;
            deduct_from_expiration(&mut message.properties, age);
            span = MessageSpan::send(Operation::Relay, client.server(), &mut message);
            Ok((client.start_publish(Arc::new(message), budget).await?, created_at))
        }
        .await;
        Self { claim, attempts, sent, started_at, clock: client.clock(), meter, span }
    }

    /// Waits for the confirm, and ends the record's span and metrics.
    pub(super) async fn outcome(self) -> RecordOutcome {
        let Self { claim, attempts, sent, started_at, clock, meter, mut span } = self;
        let confirmed = async {
            let (in_flight, created_at) = sent?;
            in_flight.confirmed().await?;
            Ok(clock.now().duration_since(created_at).unwrap_or_default())
        }
        .await;
        match &confirmed {
            Ok(lag) => span.set_outbox_lag(*lag),
            Err(error) => SpanEvent::OutboxPublishFailed { error }.add_to(span.span()),
        }
        span.end_publish(confirmed.as_ref().err());
        match confirmed {
            Ok(lag) => {
                meter.record(OutboxOutcome::Published, lag);
                RecordOutcome::Published { claim, lag, waited: started_at.elapsed() }
            }
            Err(error) if counts_as_attempt(&error) => {
                meter.count(OutboxOutcome::Failed);
                let retry_after =
                    MIN_RETRY_DELAY.saturating_mul(1 << attempts.min(16)).min(MAX_RETRY_DELAY);
                let failure = FailedRecord::new(claim, error.to_string(), retry_after);
                RecordOutcome::Failed { failure, attempt: attempts.saturating_add(1), error }
            }
            Err(error) => RecordOutcome::Released { claim, error },
        }
    }
}

/// Whether the record would also fail on a healthy broker and network. A nack counts, because it
/// usually means that the target queue is full.
fn counts_as_attempt(error: &Error) -> bool {
    // No wildcard: a new kind must be classified here.
    match error.kind() {
        ErrorKind::Config
        | ErrorKind::Conflict
        | ErrorKind::Decode
        | ErrorKind::Encode
        | ErrorKind::Halted
        | ErrorKind::Interceptor
        | ErrorKind::Interrupted
        | ErrorKind::NotFound
        | ErrorKind::Refused
        | ErrorKind::Rejected
        | ErrorKind::TooLarge
        | ErrorKind::Unroutable
        | ErrorKind::Unsupported => true,
        ErrorKind::Authentication
        | ErrorKind::Blocked
        | ErrorKind::Closed
        | ErrorKind::Connect
        | ErrorKind::InDoubt
        | ErrorKind::Incomplete
        | ErrorKind::LimitReached
        | ErrorKind::Lost
        | ErrorKind::Responder
        | ErrorKind::Store
        | ErrorKind::Timeout
        | ErrorKind::Tls => false,
    }
}
