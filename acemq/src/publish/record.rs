//! The builder of an outbox record.

use std::{fmt, future::IntoFuture, sync::Arc};

use super::{
    content::Content,
    draft::{Draft, draft_options},
    target::{SendOptions, Target},
};
use crate::{
    connection::Client,
    error::{Error, ErrorKind, Result},
    outbox::OutboxRecord,
    util::BoxFuture,
};

/// An outbox record builder, returned by [`Publisher::record`](super::Publisher::record). Await it
/// to get the record.
#[must_use = "await this builder to create the record"]
pub struct MakeRecord<'a> {
    target: Arc<Target>,
    content: Content<'a>,
    draft: Draft,
}

impl<'a> MakeRecord<'a> {
    pub(super) fn new(client: &Client, target: Arc<Target>, content: Content<'a>) -> Self {
        let draft = target.draft(client);
        Self { target, content, draft }
    }

    draft_options!(draft);

    async fn run(self) -> Result<OutboxRecord> {
        // Exhaustive, so that a new option has to be honoured or refused here. The relay always
        // waits for confirms, and the caller never does.
        let SendOptions { persistent, mandatory, confirmed: _, priority, expiration, extras } =
            &self.target.options;
        if priority.is_some() || expiration.is_some() || !persistent {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "cannot create an outbox record: the outbox does not store priority, expiration or \
                 delivery mode; use a publisher without them",
            ));
        }
        if extras.is_some() {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "cannot create an outbox record: the outbox does not store compression or further AMQP \
                 properties; use a publisher without them",
            ));
        }
        let envelope = self.draft.finish()?;
        let body = self.content.body.await?;
        let record = OutboxRecord::new(
            &*self.target.exchange,
            &*self.target.routing_key,
            self.content.content_type,
            body,
            &envelope,
        )?;
        Ok(if *mandatory { record } else { record.allow_unroutable() })
    }
}

impl<'a> IntoFuture for MakeRecord<'a> {
    type Output = Result<OutboxRecord>;
    type IntoFuture = BoxFuture<'a, Result<OutboxRecord>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for MakeRecord<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MakeRecord")
            .field("exchange", &self.target.exchange)
            .field("routing_key", &self.target.routing_key)
            .finish_non_exhaustive()
    }
}
