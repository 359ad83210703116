//! A header on every message of a client.

use std::sync::Arc;

use crate::{connection::Connect, envelope::HeaderValue};

impl Connect {
    /// Puts a header, such as a tenant, on every message that this client creates: sends, requests,
    /// scheduled messages, pipeline runs and outbox records, which include timers, recurring
    /// messages and saga messages.
    ///
    /// A message takes the first value that it finds:
    ///
    /// 1. Its own [`header`](crate::publish::SendMessage::header).
    /// 2. That of the message which it is [`caused_by`](crate::publish::SendMessage::caused_by).
    /// 3. The result of `value`, which is called in the task that awaits the send or record.
    ///
    /// If `value` returns `None` or panics, or `name` starts with `x-acemq-`, the send or record
    /// fails with [`Encode`](crate::ErrorKind::Encode). A reply has its request's header, if any.
    ///
    /// ```
    /// tokio::task_local!(static TENANT: String);
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// let tenant = || TENANT.try_with(String::clone).ok();
    /// let mq = acemq::connect("memory://tenants").required_header("tenant", tenant).await?;
    /// let orders = mq.publisher::<u32>("", "orders");
    ///
    /// let record = TENANT.scope("acme".to_owned(), async { orders.record(&17).await }).await?;
    /// assert_eq!(record.headers().get("tenant"), Some(&"acme".into()));
    /// assert!(orders.record(&18).await.is_err());
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// Pipeline steps pass the header on. A saga's step sees its caller's task-local under `run`, but
    /// not once a worker has taken the instance over, so keep the value in the saga's input.
    pub fn required_header<V: Into<HeaderValue>>(
        mut self,
        name: impl Into<String>,
        value: impl Fn() -> Option<V> + Send + Sync + 'static,
    ) -> Self {
        self.options.required_headers.set(name.into(), Arc::new(move || value().map(Into::into)));
        self
    }
}
