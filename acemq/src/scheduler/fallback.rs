//! Publishing to a delay queue that may have been deleted.

use std::sync::Arc;

use super::delay_queues::DelayQueue;
use crate::{
    error::{ErrorKind, Result},
    topology::classic_fallback,
    transport::Outgoing,
};

/// Publishes a message to a delay queue. If the queue is missing, redeclares it and retries.
/// If it is still missing, uses its classic counterpart. `redeclare` returns whether it succeeded.
pub(super) async fn publish_to_delay_queue<T, P, R>(
    delay_queue: &DelayQueue,
    message: Arc<Outgoing>,
    publish: impl Fn(Arc<Outgoing>) -> P,
    redeclare: impl FnOnce() -> R,
) -> Result<T>
where
    P: Future<Output = Result<T>>,
    R: Future<Output = bool>,
{
    let mut sent = publish(Arc::clone(&message)).await;
    if is_missing(&sent) && redeclare().await {
        sent = publish(Arc::clone(&message)).await;
    }
    if is_missing(&sent)
        && let Some(classic) = classic_fallback(delay_queue.name)
    {
        let message = Outgoing { routing_key: classic.into(), ..Arc::unwrap_or_clone(message) };
        sent = publish(Arc::new(message)).await;
    }
    sent
}

/// Whether a delay queue, its binding or the exchange is missing.
fn is_missing<T>(sent: &Result<T>) -> bool {
    matches!(sent, Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Unroutable))
}
