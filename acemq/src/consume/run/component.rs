//! What a client asks of its consumers: their health, and their shutdown.

use std::sync::{Arc, atomic::Ordering};

use futures_util::future::join_all;
use tokio::time::Instant;

use super::shared::Shared;
use crate::{
    error::{Error, ErrorKind, Result},
    handler::{ConsumerState, HandlerContext},
    retry::RetryPolicy,
    runtime::{Component, ComponentKind, Consuming, Report},
    util::BoxFuture,
};

/// Shuts down consumers of one queue together. `what` names them in an error.
pub(crate) async fn shutdown(what: &str, consumers: &[&Shared], deadline: Instant) -> Result<()> {
    let Some(first) = consumers.first() else { return Ok(()) };
    // Before the first await, so that no handler starts once `close` has been called.
    consumers.iter().for_each(|consumer| consumer.dispatcher.stop());
    join_all(consumers.iter().map(|consumer| consumer.cx.lifecycle.shutdown(deadline))).await;
    let queue = &*first.cx.queue;
    HandlerContext::check_drained(what, queue, consumers.iter().map(|consumer| &consumer.cx))?;
    if !consumers.iter().any(|consumer| consumer.flush_timed_out.load(Ordering::Relaxed)) {
        return Ok(());
    }
    let text = format!(
        "cannot close the consumer of {queue:?}: the broker did not respond in time; handled \
         messages may be redelivered"
    );
    Err(Error::new(ErrorKind::Timeout, text).with_queue(queue))
}

impl Component for Shared {
    fn shutdown(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { shutdown("consumer", &[self], deadline).await })
    }

    fn report(&self) -> Option<Report> {
        if self.cx.lifecycle.is_closing() {
            return None;
        }
        let kind = match self.is_group_member {
            true => ComponentKind::ConsumerGroup,
            false => ComponentKind::Consumer,
        };
        // The shared counters identify the group.
        let group = self.is_group_member.then(|| Arc::as_ptr(&self.cx.counters).addr());
        let mut report = Report { group, ..Report::new(kind, &self.cx.queue, self.cx.condition()) };
        self.discipline.report(self, &mut report);
        let prefetch = self.prefetch.load(Ordering::Relaxed);
        report.degrade(self.settings.feed.reader().and_then(|reader| reader.condition(prefetch)));
        report.degrade(self.outcomes.condition());
        report.degrade(self.streak.condition());
        report.degrade(self.processor.condition());
        Some(report)
    }

    fn in_flight(&self) -> Option<String> {
        self.cx.in_flight("consumer")
    }

    fn pause_applied(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.control.request(|_| ()))
    }

    fn is_handling(&self) -> bool {
        !self.cx.tasks.is_empty()
    }

    fn retry_policy(&self) -> Option<&RetryPolicy> {
        self.settings.delays.as_ref()
    }

    fn queue(&self) -> Option<(Arc<str>, Consuming)> {
        if self.cx.lifecycle.is_closing() {
            return None;
        }
        // A consumer that waits for its store can be subscribed, or have left the queue to others.
        let has_left =
            matches!(self.watch().current().suspended, Some(ConsumerState::Waiting { .. }));
        let consuming = match *self.cx.state.borrow() {
            ConsumerState::Closed => return None,
            ConsumerState::Recovering { .. } => Consuming::Recovering,
            ConsumerState::Receiving | ConsumerState::Waiting { .. } if !has_left => {
                Consuming::Subscribed
            }
            _ => Consuming::Suspended,
        };
        Some((Arc::clone(&self.cx.queue), consuming))
    }
}
