//! Publishes one record and classifies the outcome.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::super::{ClaimedRecord, FailedRecord, RecordClaim};
use crate::{
    connection::{Client, PendingConfirm, WaitBudget},
    error::{Error, ErrorKind, Result},
    telemetry::{MessageSpan, Operation, OutboxMeter, OutboxOutcome, SpanEvent},
    util::clock::Clock,
};

/// The waits before a record that failed is tried again: doubling between these.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(600);

/// What became of one record.
pub(super) enum Fate {
    /// Confirmed and routed, so long after it was made.
    Published(RecordClaim, Duration),
    /// Its own fault: this attempt counts, by its number.
    Failed(FailedRecord, u32, Error),
    /// Not its fault: it goes back unharmed.
    Unharmed(RecordClaim, Error),
    /// Not tried, because of one before it.
    HeldUp(RecordClaim),
}

/// A record on its way.
pub(super) struct HandedOver {
    claim: RecordClaim,
    attempts: u32,
    sent: Result<(PendingConfirm, SystemTime)>,
    clock: Clock,
    meter: OutboxMeter,
    span: MessageSpan,
}

pub(super) async fn hand_over(
    client: &Client,
    record: ClaimedRecord,
    patience: &mut WaitBudget,
) -> HandedOver {
    let (claim, attempts, content) = record.into_parts();
    let meter = match &content {
        Ok(record) => client.meters().of_records(record.exchange(), record.routing_key()),
        Err(_) => client.meters().of_unreadable_records(),
    };
    let mut span = MessageSpan::none();
    let sent = async {
        let record = content?;
        let created_at = record.created_at();
        let mut message = record.into_outgoing();
        span = MessageSpan::send(Operation::Relay, client.server(), &mut message);
        Ok((client.start_publish(Arc::new(message), patience).await?, created_at))
    }
    .await;
    HandedOver { claim, attempts, sent, clock: client.clock(), meter, span }
}

impl HandedOver {
    /// Waits for the broker's verdict and judges it.
    pub(super) async fn fate(self) -> Fate {
        let Self { claim, attempts, sent, clock, meter, mut span } = self;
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
                Fate::Published(claim, lag)
            }
            Err(error) if is_its_own_fault(&error) => {
                meter.count(OutboxOutcome::Failed);
                let retry_after =
                    FIRST_RETRY.saturating_mul(1 << attempts.min(16)).min(LONGEST_RETRY);
                let failure = FailedRecord::new(claim, error.to_string(), retry_after);
                Fate::Failed(failure, attempts.saturating_add(1), error)
            }
            Err(error) => Fate::Unharmed(claim, error),
        }
    }
}

/// Whether the record would fail the same way on a healthy broker and network. A broker that
/// answers and rejects it counts: most often its queue is full, and nobody takes from it.
fn is_its_own_fault(error: &Error) -> bool {
    // No wildcard: a new kind has to be decided here.
    match error.kind() {
        ErrorKind::Config
        | ErrorKind::Conflict
        | ErrorKind::Decode
        | ErrorKind::Encode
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
        | ErrorKind::LimitReached
        | ErrorKind::Lost
        | ErrorKind::Responder
        | ErrorKind::Store
        | ErrorKind::Timeout
        | ErrorKind::Tls => false,
    }
}
