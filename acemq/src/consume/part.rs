//! Health reporting and shutdown of a consumer.

use std::sync::{Arc, atomic::Ordering};

use tokio::time::Instant;

use super::{ConsumerState, HaltedKey, runtime::Core};
use crate::{
    connection::{ComponentKind, Condition, Part, Report},
    counted::counted,
    error::{Error, ErrorKind, Result},
    transport::BoxFuture,
};

impl Core {
    /// Stops by `deadline`, and says how many handlers were still running then.
    pub(super) async fn stopped(&self, deadline: Instant) -> usize {
        // A second call waits with the first one's bound.
        let _ = self.deadline.set(deadline);
        // Before whoever closes lets anything else go on, such as the handlers that run.
        self.work.stop();
        self.closing.cancel();
        let mut stranded = self.stranded.subscribe();
        stranded.wait_for(Option::is_some).await.map_or(0, |stranded| stranded.unwrap_or(0))
    }

    /// Fails if the consumer has stopped without knowing that the broker took its acks.
    pub(super) fn check_flushed(&self) -> Result<()> {
        if !self.flush_timed_out.load(Ordering::Relaxed) {
            return Ok(());
        }
        let text = format!(
            "close the consumer of {:?}: the broker did not respond in time; handled messages may \
             be redelivered",
            self.queue
        );
        Err(Error::new(ErrorKind::Timeout, text).with_queue(&*self.queue))
    }
}

impl Part for Core {
    fn stop(&self, deadline: Instant) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            stranded("consumer", &self.queue, self.stopped(deadline).await)?;
            self.check_flushed()
        })
    }

    fn report(&self) -> Option<Report> {
        if self.closing.is_cancelled() {
            return None;
        }
        let condition = match (condition(&self.state.borrow()), &*self.work.halted()) {
            (Condition::Works(_), [first, others @ ..]) => halted(first, others.len()),
            (condition, _) => condition,
        };
        let kind = match self.is_member {
            true => ComponentKind::ConsumerGroup,
            false => ComponentKind::Consumer,
        };
        // The members of a group count together, and with nobody else.
        let group = self.is_member.then(|| Arc::as_ptr(&self.counters).addr());
        Some(Report { group, ..Report::new(kind, &self.queue, condition) })
    }

    fn in_hand(&self) -> Option<String> {
        running("consumer", &self.queue, self.handlers.len())
    }
}

/// What a consumer's state says of it, as long as nobody closes it.
pub(crate) fn condition(state: &ConsumerState) -> Condition {
    match state {
        ConsumerState::Receiving => Condition::Works(None),
        ConsumerState::Paused => Condition::Works(Some("paused by the application".to_owned())),
        ConsumerState::Waiting { reason } => {
            Condition::HeldUp(format!("messages are waiting for a failing store: {reason}"))
        }
        ConsumerState::Halted { message_id, attempts, reason } => Condition::HeldUp(format!(
            "halted: message {message_id} failed {}: {reason}",
            times(*attempts)
        )),
        ConsumerState::Recovering { attempt, reason } => {
            Condition::Away(format!("not receiving: {reason}; attempt {attempt} is next"))
        }
        ConsumerState::Closed => Condition::Ended,
    }
}

fn halted(first: &HaltedKey, others: usize) -> Condition {
    let HaltedKey { key, message_id, attempts, reason, .. } = first;
    let which = match others {
        0 => format!("key \"{key}\" has halted"),
        others => format!("{} keys have halted, including \"{key}\"", others + 1),
    };
    let times = times(*attempts);
    Condition::HeldUp(format!("{which}: message {message_id} failed {times}: {reason}"))
}

fn times(attempts: u32) -> String {
    counted(attempts, "time")
}

/// The error of a close that did not wait for so many handlers, if there were any.
pub(crate) fn stranded(what: &str, queue: &str, handlers: usize) -> Result<()> {
    let handlers = match handlers {
        0 => return Ok(()),
        1 => "1 handler was".to_owned(),
        many => format!("{many} handlers were"),
    };
    Err(Error::new(
        ErrorKind::Timeout,
        format!(
            "close the {what} of \"{queue}\": {handlers} still running at the drain timeout and \
             cancelled; their messages will be redelivered"
        ),
    )
    .with_queue(queue))
}

/// So many running handlers in words, if there are any.
pub(crate) fn running(what: &str, queue: &str, handlers: usize) -> Option<String> {
    (handlers > 0).then(|| format!("{} of the {what} of \"{queue}\"", counted(handlers, "handler")))
}
