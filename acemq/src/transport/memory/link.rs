//! Connections to a memory broker.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use tokio::{sync::watch, time::timeout};

use super::{
    broker::Broker,
    channel::MemoryChannel,
    publish::USER,
    state::{Id, State},
};
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{
        BindingSpec, ConfirmSender, ConsumeChannel, DialOptions, ExchangeSpec, Limits, Link,
        LinkState, Lookup, Publish, PublishFailure, QueueInfo, QueueSpec, QueueType, ReplyStream,
        Streams, Subscription, limits,
    },
    util::BoxFuture,
};

/// RabbitMQ 4's defaults.
const FRAME_MAX: usize = 128 * 1024;
const BODY_MAX: usize = 16 * 1024 * 1024;

/// The broker's state of one link.
pub(super) struct Attached {
    state: watch::Sender<LinkState>,
    /// RabbitMQ blocks only connections that have published.
    published: bool,
    /// Publishes that wait for the end of a block.
    held: VecDeque<Publish>,
}

impl State {
    fn attach(&mut self, state: watch::Sender<LinkState>) -> Id {
        let id = self.next_id();
        self.links.insert(id, Attached { state, published: false, held: VecDeque::new() });
        id
    }

    /// Publishes a message and returns the result, or holds it during a block.
    fn publish_or_hold(
        &mut self,
        id: Id,
        publish: Publish,
    ) -> Option<(ConfirmSender, Result<(), PublishFailure>)> {
        let Some(link) = self.links.get_mut(&id) else {
            return Some((publish.answer, Err(not_written("the connection has ended"))));
        };
        let first = !std::mem::replace(&mut link.published, true);
        if self.blocked.is_some() {
            link.held.push_back(publish);
            if first {
                self.effects.changed.push(id);
            }
            return None;
        }
        Some((publish.answer, self.publish(&publish.message)))
    }

    pub(super) fn link_state(&self, id: Id) -> Option<(watch::Sender<LinkState>, LinkState)> {
        let link = self.links.get(&id)?;
        let state = match &self.blocked {
            Some(reason) if link.published => LinkState::blocked(reason.clone()),
            _ => LinkState::Open,
        };
        Some((link.state.clone(), state))
    }

    pub(super) fn block(&mut self, reason: String) {
        self.blocked = Some(reason);
        self.notify_publishers();
    }

    pub(super) fn unblock(&mut self) {
        self.blocked = None;
        let held: Vec<Publish> =
            self.links.values_mut().flat_map(|link| link.held.drain(..)).collect();
        for Publish { message, answer, .. } in held {
            let verdict = self.publish(&message);
            self.effects.answers.push((answer, verdict));
        }
        self.notify_publishers();
    }

    fn notify_publishers(&mut self) {
        let publishers = self.links.iter().filter(|(_, link)| link.published);
        self.effects.changed.extend(publishers.map(|(&id, _)| id));
    }

    /// Ends links, which closes their consumers and deletes their exclusive queues.
    pub(super) fn end_links(&mut self, links: &[Id], reason: &str) {
        for id in links {
            let Some(link) = self.links.remove(id) else { continue };
            for Publish { answer, .. } in link.held {
                let lost = PublishFailure::Lost { written: true, reason: reason.to_owned() };
                self.effects.answers.push((answer, Err(lost)));
            }
            self.effects.ended.push((link.state, reason.to_owned()));
        }
        let of_these = |link: &Id| links.contains(link);
        let consumers: Vec<Id> = self
            .consumers
            .iter()
            .filter(|(_, consumer)| of_these(&consumer.link))
            .map(|(&id, _)| id)
            .collect();
        self.lose(&consumers, reason);
        let owned = self.queues.values().filter(|queue| queue.owner.as_ref().is_some_and(of_these));
        for queue in owned.map(|queue| queue.name.clone()).collect::<Vec<_>>() {
            self.remove_queue(&queue);
        }
    }

    /// Ends every link.
    pub(super) fn drop_connections(&mut self, reason: &str) {
        let links: Vec<Id> = self.links.keys().copied().collect();
        self.end_links(&links, reason);
    }

    /// Ends every link and deletes everything that is not durable.
    pub(super) fn restart(&mut self) {
        self.drop_connections("the memory broker was restarted");
        self.blocked = None;
        let transient = self.queues.values().filter(|queue| !queue.durable);
        for queue in transient.map(|queue| queue.name.clone()).collect::<Vec<_>>() {
            self.remove_queue(&queue);
        }
        let transient = self.exchanges.iter().filter(|(_, exchange)| !exchange.durable);
        for exchange in transient.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.remove_exchange(&exchange);
        }
        self.queues.values_mut().for_each(super::queue::MemoryQueue::restart);
    }
}

pub(super) struct MemoryLink {
    broker: Arc<Broker>,
    id: Id,
    state: watch::Sender<LinkState>,
    limits: Limits,
    publishes: bool,
    step_timeout: Duration,
    name: String,
    address: String,
}

impl MemoryLink {
    pub(super) fn open(broker: &Arc<Broker>, options: &DialOptions) -> Self {
        let (state, _) = watch::channel(LinkState::Open);
        let body_max = options.body_max.unwrap_or(BODY_MAX);
        let streams = Streams::Unknown;
        let limits = Limits { frame_max: FRAME_MAX, body_max, streams, keeps_exchanges: false };
        Self {
            broker: broker.clone(),
            id: broker.act(|broker| broker.attach(state.clone())),
            state,
            limits,
            publishes: options.publishes,
            step_timeout: options.step_timeout,
            name: options.connection_name.clone(),
            address: format!("memory://{}", broker.name()),
        }
    }

    /// Runs a request. RabbitMQ does not read from a blocked connection, so it waits up to the step
    /// timeout.
    async fn request<T>(
        &self,
        what: impl FnOnce() -> String,
        ask: impl FnOnce(&mut State, Id) -> Result<T>,
    ) -> Result<T> {
        let mut state = self.state.subscribe();
        let open = state.wait_for(|state| !matches!(state, LinkState::Blocked { .. }));
        let reason = match timeout(self.step_timeout, open).await {
            Err(_elapsed) => {
                let what = what();
                return Err(Error::new(
                    ErrorKind::Timeout,
                    format!(
                        "cannot {what}: no answer within {:?}, publishing is paused",
                        self.step_timeout
                    ),
                ));
            }
            Ok(Ok(state)) => match &*state {
                LinkState::Ended(reason) => Some(reason.clone()),
                LinkState::Open | LinkState::Blocked { .. } => None,
            },
            // Cannot happen: `self` owns the sender.
            Ok(Err(_)) => None,
        };
        let answer = self
            .broker
            .act(|state| state.links.contains_key(&self.id).then(|| ask(state, self.id)));
        answer.unwrap_or_else(|| {
            let reason = reason.as_deref().unwrap_or("it is closed");
            Err(Error::new(
                ErrorKind::Lost,
                format!("cannot {}: the connection has ended: {reason}", what()),
            ))
        })
    }

    fn end(&self) {
        self.broker.act(|state| state.end_links(&[self.id], "closed by the client"));
    }
}

impl Link for MemoryLink {
    fn state(&self) -> watch::Receiver<LinkState> {
        self.state.subscribe()
    }

    fn limits(&self) -> Limits {
        self.limits
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn publish(&self, publish: Publish) {
        let checked = if self.publishes {
            limits::check(&publish.message, Some(USER), self.limits)
                .map_err(PublishFailure::Refused)
        } else {
            Err(not_written("the connection was not made for publishing"))
        };
        let done = match checked {
            Ok(()) => self.broker.act(|state| state.publish_or_hold(self.id, publish)),
            Err(failure) => Some((publish.answer, Err(failure))),
        };
        if let Some((answer, verdict)) = done {
            answer.complete(verdict);
        }
    }

    fn subscribe(
        &self,
        subscription: Subscription,
    ) -> BoxFuture<'_, Result<Box<dyn ConsumeChannel>>> {
        Box::pin(async move {
            limits::check_subscription(&subscription, self.limits)?;
            let what = || format!("consume from queue {:?}", subscription.queue);
            let subscribe = |state: &mut State, link| state.subscribe(link, &subscription);
            let id = self.request(what, subscribe).await?;
            let channel: Box<dyn ConsumeChannel> = Box::new(MemoryChannel::new(&self.broker, id));
            Ok(channel)
        })
    }

    fn direct_replies(&self) -> BoxFuture<'_, Result<Box<dyn ReplyStream>>> {
        Box::pin(std::future::ready(Err(Error::new(
            ErrorKind::Unsupported,
            "cannot consume direct replies: the memory transport has no direct reply-to; use a \
             reply queue",
        ))))
    }

    fn declare_exchange<'a>(&'a self, exchange: &'a ExchangeSpec) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            limits::check_exchange(exchange, self.limits)?;
            self.request(
                move || format!("declare exchange {:?}", exchange.name),
                move |state, _| state.declare_exchange(exchange),
            )
            .await
        })
    }

    fn declare_queue<'a>(&'a self, queue: &'a QueueSpec) -> BoxFuture<'a, Result<QueueInfo>> {
        Box::pin(async move {
            limits::check_queue(queue, self.limits)?;
            self.request(
                move || format!("declare queue {:?}", queue.name),
                move |state, link| state.declare_queue(link, queue),
            )
            .await
        })
    }

    fn bind<'a>(&'a self, binding: &'a BindingSpec) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            limits::check_binding("bind", binding, self.limits)?;
            self.request(
                move || format!("bind {} to exchange {:?}", binding.target, binding.exchange),
                move |state, link| state.bind(link, binding),
            )
            .await
        })
    }

    fn unbind<'a>(&'a self, binding: &'a BindingSpec) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            limits::check_binding("unbind", binding, self.limits)?;
            self.request(
                move || format!("unbind {} from exchange {:?}", binding.target, binding.exchange),
                move |state, link| state.unbind(link, binding),
            )
            .await
        })
    }

    fn inspect_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<Option<QueueInfo>>> {
        Box::pin(async move {
            limits::check_queue_name("inspect", queue)?;
            self.request(
                move || format!("inspect queue {queue:?}"),
                move |state, link| state.inspect(link, queue),
            )
            .await
        })
    }

    fn unsettled(&self, queue: &str) -> usize {
        self.broker.act(|state| {
            let ours =
                state.consumers.values().filter(|it| it.link == self.id && *it.queue == *queue);
            ours.map(|consumer| consumer.unsettled.len()).sum()
        })
    }

    fn look_up_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<Lookup>> {
        Box::pin(self.request(
            move || format!("look up queue {queue:?}"),
            move |state, _| {
                let found = state.queues.get(queue);
                Ok(found.map_or(Lookup::Missing, |queue| Lookup::Found(queue.declaration())))
            },
        ))
    }

    fn queue_type<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<Option<QueueType>>> {
        Box::pin(self.request(
            move || format!("inspect the type of queue {queue:?}"),
            move |state, _| {
                let is_quorum = state.queues.get(queue).map(|queue| queue.rules.quorum);
                Ok(is_quorum.map(|is| if is { QueueType::Quorum } else { QueueType::Classic }))
            },
        ))
    }

    fn ping(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { self.request(|| "ping the broker".to_owned(), |_, _| Ok(())).await })
    }

    fn exchange_exists<'a>(&'a self, exchange: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            limits::check_exchange_name("look for", exchange)?;
            self.request(
                move || format!("look for exchange {exchange:?}"),
                move |state, _| Ok(exchange.is_empty() || state.exchanges.contains_key(exchange)),
            )
            .await
        })
    }

    fn delete_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            limits::check_queue_name("delete", queue)?;
            self.request(
                move || format!("delete queue {queue:?}"),
                move |state, link| state.delete_queue(link, queue),
            )
            .await
        })
    }

    fn delete_exchange<'a>(&'a self, exchange: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            limits::check_exchange_name("delete", exchange)?;
            self.request(
                move || format!("delete exchange {exchange:?}"),
                move |state, _| state.delete_exchange(exchange),
            )
            .await
        })
    }

    fn purge_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move {
            limits::check_queue_name("purge", queue)?;
            self.request(
                move || format!("purge queue {queue:?}"),
                move |state, link| state.purge(link, queue),
            )
            .await
        })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.end() })
    }
}

impl Drop for MemoryLink {
    fn drop(&mut self) {
        self.end();
    }
}

impl std::fmt::Debug for MemoryLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryLink")
            .field("broker", &self.broker.name())
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

fn not_written(reason: &str) -> PublishFailure {
    PublishFailure::Lost { written: false, reason: reason.to_owned() }
}
