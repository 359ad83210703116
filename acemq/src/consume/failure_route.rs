//! Warnings at the start about where a consumer's failed messages would go.
//!
//! If another client has declared the queue, its dead-letter exchange is checked only while `{queue}.dlq`
//! does not exist. AMQP does not reveal an exchange that a policy sets, so that gets no warning.

use super::settings::Settings;
use crate::{
    error::{ErrorKind, Result},
    topology::{
        DEAD_LETTER_EXCHANGE, dead_letter_exchange_of, dead_letter_queue, holds_failures,
        parking_queue,
    },
    transport::Link,
};

/// Logs at most one warning. Call it before the consumer declares its queues. It fails only where
/// subscribing would: without a connection or a channel.
pub(super) async fn check(settings: &Settings) -> Result<()> {
    let Settings { client, queue, declares, rejects, .. } = settings;
    if *rejects || holds_failures(queue) {
        return Ok(());
    }
    let link = client.consuming_link().await?;
    let checked = match declares {
        true => warn_about_bypassed_exchange(settings, &*link).await,
        false => warn_about_missing_queue(queue, &*link).await,
    };
    match checked {
        Err(error) if error.kind() != ErrorKind::LimitReached => {
            tracing::debug!(%queue, %error, "cannot check where failed messages go");
            Ok(())
        }
        checked => checked,
    }
}

async fn warn_about_missing_queue(queue: &str, link: &dyn Link) -> Result<()> {
    for missing in [dead_letter_queue(queue), parking_queue(queue)] {
        if link.inspect_queue(&missing).await?.is_none() {
            tracing::warn!(
                %queue, missing,
                "a queue for failed messages is missing, so they would run again and again; declare \
                 the `.dlq` and `.parked` queues, remove `declare(false)`, or use `reject_failures` \
                 if the queue has a dead-letter exchange"
            );
            break;
        }
    }
    Ok(())
}

async fn warn_about_bypassed_exchange(settings: &Settings, link: &dyn Link) -> Result<()> {
    let Settings { client, queue, .. } = settings;
    let recorded = client.recorded_topology();
    let dlq = dead_letter_queue(queue);
    if recorded.declared(&dlq).is_some() {
        return Ok(());
    }
    let exchange = match recorded.declared(queue) {
        Some(spec) => {
            let argument = spec.arguments.get("x-dead-letter-exchange");
            argument.and_then(|exchange| exchange.as_str()).map(str::to_owned)
        }
        // Asking leaves errors in the broker's log, so only a queue's first consumer does.
        None if link.inspect_queue(&dlq).await?.is_none() => {
            dead_letter_exchange_of(link, queue).await?
        }
        None => None,
    };
    if let Some(exchange) = exchange.filter(|exchange| exchange != DEAD_LETTER_EXCHANGE) {
        tracing::warn!(
            %queue, exchange,
            "failed messages will go to {dlq:?} and bypass this queue's dead-letter exchange; use \
             `reject_failures` to keep that exchange, or declare {dlq:?} yourself if this is intended"
        );
    }
    Ok(())
}
