//! The checks and warnings of a consumer's start that concern its queues and its store.

use super::options::Options;
use crate::{
    consume::run::{Settings, consumer_error},
    error::{ErrorKind, Result},
    handler::Processor,
    retry::RetryPolicy,
    topology::{
        DEAD_LETTER_EXCHANGE, dead_letter_exchange_of, dead_letter_queue, declaration_of,
        drops_at_delivery_limit, has_competing_consumers, holds_failures, is_ordered_queue,
        parking_queue, require_delay_queue,
    },
    transport::{Link, QueueSpec},
};

const DROPS_HELD_MESSAGES: &str = "its quorum queue has a delivery limit but no dead-letter \
    exchange, so a few restarts would drop a failing message and those behind it; declare a new queue \
    with `dead_letters()`, or set a dead-letter exchange by policy and add \
    `assume_dead_letter_policy()` to the consumer";
const COMPETES: &str = "its queue has no single active consumer, so a second replica, even during a \
    deploy, would handle a key's messages out of order; declare a new queue with `ordered()`, or add \
    `assume_single_consumer()` to the consumer if two never run at once";

/// What a consumer needs of its queue, to keep its order and not to lose the messages that it holds.
#[derive(Clone, Copy)]
pub(super) struct QueueNeeds {
    dead_letter_exchange: bool,
    single_consumer: bool,
    is_exclusive: bool,
    /// Whether the queue is known to expire.
    expires: bool,
}

impl QueueNeeds {
    pub(super) fn of(options: &Options) -> Self {
        Self {
            dead_letter_exchange: options.holds_failures() && !options.assumes_dead_letter_policy,
            single_consumer: options.is_ordered() && !options.assumes_single_consumer,
            is_exclusive: options.exclusive,
            expires: options.has_expiring_queue,
        }
    }

    /// `gains_dead_letters` says that the declaration will add a dead-letter exchange to `queue`.
    pub(super) fn conflict(
        self,
        queue: &QueueSpec,
        gains_dead_letters: bool,
    ) -> Option<&'static str> {
        if self.dead_letter_exchange && !gains_dead_letters && drops_at_delivery_limit(queue) {
            return Some(DROPS_HELD_MESSAGES);
        }
        (self.single_consumer && has_competing_consumers(queue, self.is_exclusive))
            .then_some(COMPETES)
    }

    /// Checks the existing queue, also if another client has declared it.
    pub(super) async fn check(self, Settings { client, queue, .. }: &Settings) -> Result<()> {
        if !self.dead_letter_exchange && !self.single_consumer {
            return Ok(());
        }
        match declaration_of(client, queue).await?.and_then(|spec| self.conflict(&spec, false)) {
            Some(why) => Err(consumer_error(queue, ErrorKind::Config, "start", why)),
            None => Ok(()),
        }
    }

    pub(super) fn warn_if_temporary(self, Settings { client, queue, declares, .. }: &Settings) {
        let declared = client.recorded_topology().declared(queue);
        let is_temporary =
            self.expires || declared.is_some_and(|spec| spec.exclusive || spec.auto_delete);
        if is_temporary && *declares {
            tracing::warn!(
                %queue,
                "this temporary queue gets permanent dead-letter, parking and delay queues, which \
                 stay when it is deleted; declare its queues yourself and use `declare(false)`, as \
                 in the manual's \"An event for every replica\""
            );
        }
    }
}

pub(super) fn retention(
    settings: &Settings,
    retry: &RetryPolicy,
    processor: &dyn Processor,
) -> Result<()> {
    let retries = retry.duration();
    let Some(retention) = processor.retention().filter(|retention| *retention < retries) else {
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

pub(super) async fn delay_queues(settings: &Settings, retry: &RetryPolicy) -> Result<()> {
    let Settings { client, queue, declares, .. } = settings;
    let delay_queues = retry.delay_queues(queue);
    if delay_queues.iter().any(|delay_queue| !delay_queue.is_quorum) {
        tracing::warn!(
            %queue,
            "retries wait in classic queues, which can lose messages when the broker restarts; \
             for quorum queues, remove `wait_in_classic_queues()` or shorten a very long queue name"
        );
    }
    for delay_queue in delay_queues.iter().filter(|_| !declares) {
        require_delay_queue(&*client.consuming_link().await?, &delay_queue.name).await?;
    }
    Ok(())
}

pub(super) fn warn_about_concurrency(settings: &Settings, processor: &dyn Processor) {
    let Settings { queue, concurrency, prefetch, .. } = settings;
    if let Some(pool_size) = processor.pool_size().filter(|size| size <= concurrency) {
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
    if *declares && is_ordered_queue(client, queue).await.is_ok_and(|is_ordered| is_ordered) {
        tracing::warn!(
            %queue,
            "this consumer handles the messages of an ordered queue out of order; use \
             `subscribe(…).ordered()`"
        );
    }
}

/// Warns if failed messages would not arrive where the user expects them. Call it before the consumer
/// declares its queues. It fails only where subscribing would: without a connection or a channel.
///
/// If another client has declared the queue, its dead-letter exchange is checked only while `{queue}.dlq`
/// does not exist. AMQP does not reveal an exchange that a policy sets, so that gets no warning.
pub(super) async fn failure_route(settings: &Settings) -> Result<()> {
    let Settings { client, queue, declares, .. } = settings;
    if holds_failures(queue) {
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
