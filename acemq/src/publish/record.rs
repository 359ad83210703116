//! The builder of an outbox record.

use std::{
    fmt,
    future::IntoFuture,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::{
    content::Content,
    draft::{Draft, draft_options},
    extras::Extras,
    target::{SendOptions, Target},
};
use crate::{
    connection::Client,
    envelope::Envelope,
    error::{Error, ErrorKind, Result},
    outbox::{OutboxRecord, store::Due},
    transport::Properties,
    util::BoxFuture,
};

/// An outbox record builder, returned by [`Publisher::record`](super::Publisher::record). Await it
/// to get the record.
#[must_use = "await this builder to create the record"]
pub struct MakeRecord<'a> {
    client: Client,
    target: Arc<Target>,
    content: Content<'a>,
    draft: Draft,
    due: Option<Due>,
}

impl<'a> MakeRecord<'a> {
    pub(super) fn new(client: &Client, target: Arc<Target>, content: Content<'a>) -> Self {
        let draft = target.draft(client);
        Self { client: client.clone(), target, content, draft, due: None }
    }

    draft_options!(draft);

    /// Publishes the record no earlier than `delay` after it is added, by the store's clock. The
    /// delay is capped at a century.
    ///
    /// The record commits with your transaction, and blocks no other while it waits. A relay
    /// publishes it within a poll interval of its time. If you may move or cancel it, store it with
    /// the outbox's `set_timer` instead of `add`.
    pub fn after(self, delay: Duration) -> Self {
        Self { due: Some(Due::After(delay)), ..self }
    }

    /// Like [`after`](Self::after), but no earlier than `time`. A time in the past means now.
    /// Records with the same time are published in the order of their ids.
    pub fn at(self, time: impl Into<SystemTime>) -> Self {
        Self { due: Some(Due::At(time.into())), ..self }
    }

    /// Edits the envelope, and replaces the exchange and routing key that `change` receives with
    /// those that it returns. Its error fails the record.
    pub(crate) fn readdress(
        mut self,
        change: impl FnOnce(&mut Envelope, &str, &str) -> Result<(String, String)>,
    ) -> Self {
        let target = Arc::make_mut(&mut self.target);
        match change(&mut self.draft.envelope, &target.exchange, &target.routing_key) {
            Ok((exchange, routing_key)) => {
                (target.exchange, target.routing_key) = (exchange.into(), routing_key.into());
            }
            Err(error) => self.draft.refuse(error),
        }
        self
    }

    async fn run(self) -> Result<OutboxRecord> {
        let options = &self.target.options;
        if let Some(option) = unsupported(options) {
            let text = format!(
                "cannot create an outbox record: the outbox does not support `{option}`; use a \
                 publisher without it"
            );
            return Err(Error::new(ErrorKind::Unsupported, text));
        }
        let envelope = self.draft.finish()?;
        let content = self.content.checked(&self.client, &self.target.exchange, &envelope);
        let body = content.body.await?;
        let mut record = OutboxRecord::new(
            &*self.target.exchange,
            &*self.target.routing_key,
            content.content_type,
            body,
            &envelope,
        )?
        .with_properties(&properties(options, &envelope))?;
        if let Some(due) = self.due {
            record = record.delayed(due, self.client.clock().now());
        }
        Ok(if options.mandatory { record } else { record.allow_unroutable() })
    }
}

/// Names an option that a record cannot have.
fn unsupported(options: &SendOptions) -> Option<&'static str> {
    // Exhaustive, so that a new option has to be honoured or refused. The relay always waits for
    // confirms, and the caller never does.
    let SendOptions { persistent, mandatory: _, confirmed: _, priority: _, expiration: _, extras } =
        options;
    match extras.as_deref() {
        _ if !persistent => Some("transient"),
        // The broker would compare it with the relay's user.
        Some(Extras { user_id: Some(_), .. }) => Some("user_id"),
        // A relay that ignores these two would publish a body that consumers cannot read.
        Some(Extras { content_encoding: Some(_), .. }) => Some("content_encoding"),
        Some(Extras { compression: Some(_), .. }) => Some("compress"),
        _ => None,
    }
}

/// The optional properties that a direct send would have.
fn properties(options: &SendOptions, envelope: &Envelope) -> Properties {
    let mut properties = Properties {
        priority: options.priority,
        expiration: options.expiration.clone(),
        ..Properties::default()
    };
    if let Some(mut extras) = options.extras.clone() {
        extras.complete(envelope);
        extras.write(&mut properties);
    }
    properties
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
