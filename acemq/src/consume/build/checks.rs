//! The checks and warnings of a consumer's start that concern its queues and its store.

use super::obstacles::Obstacles;
use crate::{
    consume::run::{Settings, consumer_error},
    error::{ErrorKind, Result},
    handler::Processor,
    retry::RetryPolicy,
    topology::{
        DEAD_LETTER_EXCHANGE, QueueFacts, dead_letter_queue, has_delay_queue, holds_failures,
        may_exist, parking_queue, provide_for_consumer,
    },
};

/// Lists the consumer's dead-letter, parking and delay queues that are missing, and that it may not declare.
pub(super) async fn own_queues(
    Settings { client, queue, declares, .. }: &Settings,
    retry: &RetryPolicy,
    obstacles: &mut Obstacles,
) -> Result<()> {
    if *declares {
        return provide_for_consumer(client, queue, retry, &mut obstacles.missing).await;
    }
    let link = &*client.consuming_link().await?;
    for delay_queue in retry.delay_queues(queue) {
        if !has_delay_queue(link, &delay_queue.name).await? {
            obstacles.missing.add_queue(&delay_queue.name);
        }
    }
    for name in [dead_letter_queue(queue), parking_queue(queue)] {
        if !holds_failures(queue) && !may_exist(link, &name).await? {
            obstacles.optional.push(name);
        }
    }
    Ok(())
}

pub(super) fn warn_about_missing_queues(Settings { queue, .. }: &Settings, missing: &[String]) {
    if !missing.is_empty() {
        tracing::warn!(
            %queue, ?missing,
            "a queue for failed messages is missing, so they would run again and again; declare \
             the `.dlq` and `.parked` queues, remove `declare(false)`, or use `reject_failures` \
             if the queue has a dead-letter exchange"
        );
    }
}

pub(super) fn warn_if_temporary(
    Settings { client, queue, declares, .. }: &Settings,
    expires: bool,
) {
    let declared = client.recorded_topology().declared(queue);
    let is_temporary = expires || declared.is_some_and(|spec| spec.exclusive || spec.auto_delete);
    if is_temporary && *declares {
        tracing::warn!(
            %queue,
            "this temporary queue gets permanent dead-letter, parking and delay queues, which \
             stay when it is deleted; declare its queues yourself and use `declare(false)`, as \
             in the manual's \"An event for every replica\""
        );
    }
}

pub(super) fn retention(
    settings: &Settings,
    retry: &RetryPolicy,
    processor: &dyn Processor,
) -> Result<()> {
    let retries = retry.duration();
    let Some(retention) = processor.inbox().retention.filter(|retention| *retention < retries)
    else {
        return Ok(());
    };
    let why = format!(
        "its retries last {retries:?}, but its inbox remembers a message for {retention:?}, so \
             a late duplicate would be handled again; raise the inbox's `retention`, or shorten \
             the retries"
    );
    Err(consumer_error(&settings.queue, ErrorKind::Config, "start", &why))
}

/// Only a permanent store error fails the start, because a service may come up before its database.
pub(super) async fn store(
    Settings { client, queue, .. }: &Settings,
    processor: &dyn Processor,
) -> Result<()> {
    let bound = client.options().connect_timeout;
    match tokio::time::timeout(bound, processor.check_store()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) if !error.is_transient() => return Err(error),
        Ok(Err(error)) => {
            tracing::warn!(%queue, %error, "the idempotency store is unavailable; holding messages");
        }
        Err(_) => {
            tracing::warn!(%queue, "no response from the idempotency store within {bound:?}")
        }
    }
    Ok(())
}

pub(super) fn warn_about_delay_queues(Settings { queue, .. }: &Settings, retry: &RetryPolicy) {
    if retry.delay_queues(queue).iter().any(|delay_queue| !delay_queue.is_quorum) {
        tracing::warn!(
            %queue,
            "retries wait in classic queues, which can lose messages when the broker restarts; \
             for quorum queues, remove `wait_in_classic_queues()` or shorten a very long queue name"
        );
    }
}

pub(super) fn warn_about_concurrency(settings: &Settings, processor: &dyn Processor) {
    let Settings { queue, concurrency, prefetch, .. } = settings;
    if let Some(pool_size) = processor.inbox().pool_size.filter(|size| size <= concurrency) {
        tracing::warn!(
            %queue, pool_size, concurrency,
            "the database pool is too small for this many handlers; make it larger than the \
             concurrency"
        );
    }
    if *concurrency > usize::from(*prefetch) {
        tracing::warn!(
            %queue, concurrency, prefetch,
            "the prefetch limits how many handlers run; raise `prefetch` to the concurrency, on \
             every replica of an ordered queue"
        );
    }
}

pub(super) async fn warn_if_queue_is_ordered(Settings { client, queue, declares, .. }: &Settings) {
    if *declares
        && let Ok(Some(facts)) = QueueFacts::of(client, queue).await
        && facts.is_ordered()
    {
        tracing::warn!(
            %queue,
            "this consumer handles the messages of an ordered queue out of order; use \
             `subscribe(…).ordered()`"
        );
    }
}

/// Warns if failed messages would bypass the queue's dead-letter exchange. Call it before the consumer
/// declares its queues. It fails only where subscribing would: without a connection or a channel.
///
/// If another client has declared the queue, its dead-letter exchange is checked only while `{queue}.dlq`
/// does not exist. AMQP does not reveal an exchange that a policy sets, so that gets no warning.
pub(super) async fn failure_route(settings: &Settings) -> Result<()> {
    let Settings { client, queue, declares, .. } = settings;
    let (recorded, dlq) = (client.recorded_topology(), dead_letter_queue(queue));
    if !declares || holds_failures(queue) || recorded.declared(&dlq).is_some() {
        return Ok(());
    }
    let link = client.consuming_link().await?;
    if recorded.declared(queue).is_none() && may_exist(&*link, &dlq).await? {
        return Ok(());
    }
    let facts = QueueFacts::of(client, queue).await.unwrap_or_else(|error| {
        tracing::debug!(%queue, %error, "cannot check where failed messages go");
        None
    });
    if let Some(exchange) = facts.as_ref().and_then(QueueFacts::dead_letter_exchange)
        && exchange != DEAD_LETTER_EXCHANGE
    {
        tracing::warn!(
            %queue, exchange,
            "failed messages will go to {dlq:?} and bypass this queue's dead-letter exchange; use \
             `reject_failures` to keep that exchange, or declare {dlq:?} yourself if this is intended"
        );
    }
    Ok(())
}
