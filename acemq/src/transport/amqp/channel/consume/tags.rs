//! Starts and cancels the consumers of a channel.
//!
//! A later `basic.qos` does not affect a running consumer (RabbitMQ 3.10 and 4.0), so changing the
//! prefetch replaces the consumer. The new one starts first, on the same channel, so delivery tags
//! stay valid and an auto-delete queue survives.

use super::channel::{Pending, SubscriptionChannel};
use crate::transport::amqp::{channel::close_reason::CloseReason, frame::encode};

impl SubscriptionChannel {
    pub(super) async fn begin(&self, prefetch: u16) -> Result<(), CloseReason> {
        self.all_replies(self.send_consume(prefetch)?).await
    }

    /// Replaces the consumer to change the prefetch.
    pub(super) async fn replace(&self, prefetch: u16) -> Result<(), CloseReason> {
        let old = self.consumers();
        // Queues both requests before awaiting, so that cancellation cannot separate them.
        let begun = self.send_consume(prefetch)?;
        let ended = self.send_cancel(&old)?;
        self.all_replies(begun).await?;
        self.all_replies(ended).await
    }

    pub(super) async fn end_consumers(&self) -> Result<(), CloseReason> {
        self.all_replies(self.send_cancel(&self.consumers())?).await
    }

    fn send_consume(&self, prefetch: u16) -> Result<Vec<Pending>, CloseReason> {
        self.lock().prefetch = prefetch;
        let qos = self.request_qos()?;
        let consume = self.request(|state, number| {
            let tag = format!("acemq-{}", uuid::Uuid::new_v4());
            encode::basic_consume(&mut state.out, number, &tag, &self.subscription);
            state.consumers.push(tag);
            state.credit += u64::from(prefetch);
            state.cancelled = None;
            state.drain = None;
        })?;
        Ok(vec![qos, consume])
    }

    fn send_cancel(&self, tags: &[String]) -> Result<Vec<Pending>, CloseReason> {
        let end = |tag: &String| {
            self.request(|state, number| encode::basic_cancel(&mut state.out, number, tag))
        };
        tags.iter().map(end).collect()
    }

    async fn all_replies(&self, pending: Vec<Pending>) -> Result<(), CloseReason> {
        for pending in pending {
            self.reply(pending).await?;
        }
        Ok(())
    }

    fn consumers(&self) -> Vec<String> {
        self.lock().consumers.clone()
    }
}
