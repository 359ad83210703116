//! Keeping the messages that a pass does not take, and removing those that it has moved.

use std::{mem, sync::Arc};

use futures_util::future::join_all;

use super::{Mode, Pass, Target};
use crate::{
    error::{Error, ErrorKind, Result},
    replay::{keep, save, state::Core},
    transport::Delivery,
};

impl Pass<'_> {
    /// Leaves a message in the queue. If republishing fails, it is requeued.
    pub(super) async fn keep(&mut self, delivery: Delivery) -> Result<()> {
        if !self.keep.republishes(&delivery) {
            self.pull.hold(delivery.tag);
            return Ok(());
        }
        let Core { client, settings, .. } = self.core;
        let mut copy = keep::republished(&settings.from, &delivery, client.frame_max());
        self.mark.put(&mut copy.properties, client.frame_max());
        match client.start_publish(Arc::new(copy), &mut self.budget).await {
            Ok(in_flight) => self.unconfirmed.push((delivery, Target::SameQueue, in_flight)),
            Err(error) => self.requeue_instead(&delivery, error)?,
        }
        Ok(())
    }

    /// Holds a copy that has overtaken unread messages, because another copy would overtake them
    /// again. Returns `false` if the delivery limit forbids that.
    pub(super) async fn keep_own_copy(&mut self, delivery: Delivery) -> Result<bool> {
        let may_requeue = self.may_requeue(&delivery);
        if may_requeue {
            self.pull.hold(delivery.tag);
        } else {
            self.keep(delivery).await?;
        }
        Ok(may_requeue)
    }

    /// Holds a message that could not be republished. If the broker only refused the copy, the pass
    /// continues as long as the message is far from its delivery limit.
    fn requeue_instead(&mut self, delivery: &Delivery, cause: Error) -> Result<()> {
        self.pull.hold(delivery.tag);
        if !matches!(cause.kind(), ErrorKind::Rejected | ErrorKind::TooLarge) {
            return Err(cause);
        }
        if self.may_requeue(delivery) {
            return Ok(());
        }
        let queue = &*self.core.settings.from;
        let text = format!(
            "cannot read quorum queue {queue:?} safely: it refuses copies of its messages, and \
             further reads will exceed their delivery limit; raise its length limit, or replay it \
             without a filter"
        );
        Err(Error::new(cause.kind(), text).with_queue(queue).with_source(cause))
    }

    fn may_requeue(&self, delivery: &Delivery) -> bool {
        let max = keep::max_requeues(self.source.declared_delivery_limit);
        self.source.may_requeue || keep::delivery_count(delivery) < max.into()
    }

    /// Removes or keeps each message of the window so far, and returns the first error.
    pub(super) async fn settle(&mut self) -> Result<()> {
        let saved = self.save().await;
        saved.and(self.await_confirms().await)
    }

    /// Discards the selected messages if they can be saved, and keeps them otherwise.
    async fn save(&mut self) -> Result<()> {
        let Mode::Discard { save_to: Some(file) } = self.mode else { return Ok(()) };
        let messages = mem::take(&mut self.unsaved);
        if messages.is_empty() {
            return Ok(());
        }
        let mut saved = save::append(Arc::clone(file), messages.clone()).await;
        for message in messages {
            if saved.is_ok() {
                self.pull.remove(message.delivery.tag);
                self.count_moved(message.position(), &message.delivery);
            } else {
                saved = saved.and(self.keep(message.delivery).await);
            }
        }
        saved
    }

    /// Removes each message whose copy is confirmed, keeps the others, and returns the first error.
    async fn await_confirms(&mut self) -> Result<()> {
        let mut result = Ok(());
        while !self.unconfirmed.is_empty() {
            let confirms = self.unconfirmed.drain(..).map(|(delivery, target, in_flight)| async {
                (delivery, target, in_flight.confirmed().await)
            });
            for (delivery, target, confirmed) in join_all(confirms).await {
                if confirmed.is_ok() {
                    self.pull.remove(delivery.tag);
                }
                let settled = match (confirmed, target) {
                    (Ok(()), Target::Replay { position }) => {
                        self.count_moved(position, &delivery);
                        Ok(())
                    }
                    (Ok(()), Target::SameQueue) => {
                        self.republished.in_window += 1;
                        Ok(())
                    }
                    (Err(error), Target::Replay { .. }) => {
                        self.in_doubt += u64::from(is_in_doubt(&error));
                        // The replay's error is the one to report.
                        _ = self.keep(delivery).await;
                        Err(error)
                    }
                    (Err(error), Target::SameQueue) => {
                        self.republished.in_doubt += u64::from(is_in_doubt(&error));
                        self.requeue_instead(&delivery, error)
                    }
                };
                result = result.and(settled);
            }
        }
        result
    }
}

/// A copy has one queue, so a nack is final.
fn is_in_doubt(error: &Error) -> bool {
    error.may_have_been_published() && error.kind() != ErrorKind::Rejected
}
