//! One connection.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _};
use lapin::{Connection, ConnectionStatus, Event};
use tokio::{
    runtime::Handle,
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    channels::{Channels, Place as ChannelPlace, Use},
    consume, declare,
    dial::Place,
    error,
    publish::Publisher,
    switch::Tap,
    wire::{CutOnDrop, Line},
};
use crate::{
    error::Result,
    transport::{
        BindingSpec, BoxFuture, ConsumeChannel, ExchangeSpec, Limits, Link, LinkState, Publish,
        PublishFailure, QueueInfo, QueueSpec, QueueType, ReplyStream, Subscription,
    },
};

/// How long lapin's thread may take to end after an orderly close.
const PARTING: Duration = Duration::from_millis(200);

/// How long the answer to a closing that crossed the broker's may take.
const CROSSING: Duration = Duration::from_secs(2);

/// What a link's parts share.
pub(super) struct Core {
    pub(super) connection: Connection,
    pub(super) step: Duration,
    pub(super) state: watch::Sender<LinkState>,
    pub(super) limits: Limits,
    /// Whom the broker sees in us, if a login says.
    pub(super) user: Option<String>,
    /// The broker's address, without its secret.
    peer: String,
    line: Line,
    pub(super) runtime: Handle,
    pub(super) tap: Arc<Tap>,
    pub(super) channels: Arc<Channels>,
}

impl Core {
    /// Completes when the link has ended, with the reason.
    pub(super) async fn ended(&self) -> String {
        let mut state = self.state.subscribe();
        match state.wait_for(|state| matches!(state, LinkState::Ended(_))).await.as_deref() {
            Ok(LinkState::Ended(reason)) => reason.clone(),
            // The sender lives in `self`.
            _ => "closed".to_owned(),
        }
    }

    /// Why the link ended; `None` while it is open.
    pub(super) fn end(&self) -> Option<String> {
        match &*self.state.borrow() {
            LinkState::Ended(reason) => Some(reason.clone()),
            LinkState::Open | LinkState::Blocked(_) => None,
        }
    }

    /// Ends the link from our side, where it cannot do its work any more.
    pub(super) fn give_up(&self, reason: &str) {
        end(&self.state, reason);
        self.line.cut();
    }

    /// Has `work` done once two closings of a channel that have crossed are surely over, or the link is.
    ///
    /// The broker answers our closing, and may lose that answer: with our close-ok it ends the channel,
    /// whatever that still had to write (seen on RabbitMQ 4.0.5). Until then its number is not another's,
    /// which would take the answer for its own.
    pub(super) fn after_crossing(self: &Arc<Self>, work: impl FnOnce() + Send + 'static) {
        let core = Arc::clone(self);
        self.runtime.spawn(async move {
            // Either is the end of it.
            let _ = timeout(CROSSING, core.ended()).await;
            work();
        });
    }

    /// A channel's place. One that is waited for in vain is no silence of the broker's.
    pub(super) async fn take_channel(&self, what_for: Use, action: &str) -> Result<ChannelPlace> {
        // The work that it is for is bounded by the whole step: this has to end before.
        let bound = self.step.mul_f32(0.9);
        timeout(bound, self.channels.take(what_for, action))
            .await
            .unwrap_or_else(|_| Err(error::no_channel(action, bound)))
    }

    /// Runs `work` to its end in a task, within the link's bound: dropping the returned future
    /// does not leave it half done, with a channel open.
    pub(super) async fn complete<T: Send + 'static>(
        self: &Arc<Self>,
        action: String,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        let (core, bound, what) = (Arc::clone(self), self.step, action.clone());
        self.runtime.spawn(async move {
            let result = tokio::select! {
                result = timeout(bound, work) => {
                    result.unwrap_or_else(|_| Err(error::timed_out(&what, bound)))
                }
                reason = core.ended() => Err(error::lost(&what, &reason)),
            };
            let _ = answer.send(result);
        });
        answered.await.unwrap_or_else(|_| Err(error::lost(&action, "the runtime is shutting down")))
    }
}

/// A connection by lapin. Dropping it without [`Link::close`] cuts the connection.
pub(super) struct AmqpLink {
    core: Arc<Core>,
    publisher: Option<Arc<Publisher>>,
    place: Option<Place>,
    wire: CutOnDrop,
    /// The task between the socket, lapin and our own channels. Dropping it closes the socket.
    switch: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl AmqpLink {
    pub(super) fn start(
        connection: Connection,
        wire: CutOnDrop,
        (tap, switch): (Arc<Tap>, AbortOnDropHandle<()>),
        limits: Limits,
        (peer, user): (String, Option<&str>),
        step: Duration,
    ) -> Self {
        let events = connection.events_listener();
        let status = connection.status().clone();
        let initial = if status.blocked() {
            LinkState::Blocked("an alarm at the broker".to_owned())
        } else {
            LinkState::Open
        };
        let channels = Channels::new(connection.configuration().channel_max());
        let core = Arc::new(Core {
            connection,
            step,
            state: watch::Sender::new(initial),
            limits,
            user: user.map(str::to_owned),
            peer,
            line: wire.0.clone(),
            runtime: Handle::current(),
            tap,
            channels,
        });
        tokio::spawn(watch_events(events, status, core.state.clone(), wire.0.clone()));
        let ending = Arc::clone(&core);
        tokio::spawn(async move { ending.tap.end(&ending.ended().await) });
        Self { core, publisher: None, place: None, wire, switch: Mutex::new(Some(switch)) }
    }

    pub(super) fn leads_to(&mut self, place: Place) {
        self.place = Some(place);
    }

    /// Opens the publishing channel, within the dial's bound.
    pub(super) async fn open_publisher(&mut self) -> Result<()> {
        let action = "open the publishing channel";
        let place = self.core.channels.take(Use::Lasting, action).await?;
        let (publisher, ready) = Publisher::start(&self.core, place);
        self.publisher = Some(publisher);
        match ready.await {
            Ok(()) => Ok(()),
            Err(_) => Err(error::lost(action, &self.core.ended().await)),
        }
    }

    fn end(&self, reason: &str) {
        end(&self.core.state, reason);
    }
}

/// Makes `Ended` the last state; the first reason stands.
fn end(state: &watch::Sender<LinkState>, reason: &str) {
    state.send_if_modified(|state| match state {
        LinkState::Ended(_) => false,
        LinkState::Open | LinkState::Blocked(_) => {
            *state = LinkState::Ended(reason.to_owned());
            true
        }
    });
}

/// Follows lapin's events until the connection has ended, then makes sure that nothing of it is
/// left.
async fn watch_events(
    events: impl futures_util::Stream<Item = Event>,
    status: ConnectionStatus,
    state: watch::Sender<LinkState>,
    line: Line,
) {
    let change = |new: LinkState| {
        state.send_if_modified(|state| match state {
            LinkState::Ended(_) => false,
            LinkState::Open | LinkState::Blocked(_) => {
                *state = new;
                true
            }
        });
    };
    let mut events = std::pin::pin!(events);
    let reason = loop {
        let event = tokio::select! {
            biased;
            event = events.next() => event,
            // What lapin has said of it may have come in between.
            () = line.gone() => events.next().now_or_never().flatten(),
        };
        match event {
            Some(Event::ConnectionBlocked(reason)) => change(LinkState::Blocked(reason)),
            Some(Event::ConnectionUnblocked) => change(LinkState::Open),
            // Channels report their end here as well.
            Some(Event::Error(error)) if !status.connected() => break error::reason(&error),
            Some(_) => {}
            None => {
                let failure = line.failure().map(ToString::to_string);
                break failure.unwrap_or_else(|| "the connection was closed".to_owned());
            }
        }
    };
    end(&state, &reason);
    line.cut();
}

impl Drop for AmqpLink {
    fn drop(&mut self) {
        self.end("dropped without being closed");
    }
}

impl fmt::Debug for AmqpLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AmqpLink")
            .field("peer", &self.core.peer)
            .field("state", &*self.core.state.borrow())
            .finish_non_exhaustive()
    }
}

impl Link for AmqpLink {
    fn state(&self) -> watch::Receiver<LinkState> {
        self.core.state.subscribe()
    }

    fn free_channels(&self) -> usize {
        self.core.channels.free()
    }

    fn limits(&self) -> Limits {
        self.core.limits
    }

    fn address(&self) -> &str {
        &self.core.peer
    }

    fn version(&self) -> Option<&str> {
        self.core.line.version()
    }

    fn distrust(&self) {
        if let Some(place) = &self.place {
            place.pass_over();
        }
    }

    fn publish(&self, publish: Publish) {
        match &self.publisher {
            Some(publisher) => publisher.publish(publish),
            None => {
                let reason = "the connection has no publishing channel".to_owned();
                publish.answer.complete(Err(PublishFailure::Lost { written: false, reason }));
            }
        }
    }

    fn subscribe(
        &self,
        subscription: Subscription,
    ) -> BoxFuture<'_, Result<Box<dyn ConsumeChannel>>> {
        Box::pin(consume::subscribe(&self.core, subscription))
    }

    fn direct_replies(&self) -> BoxFuture<'_, Result<Box<dyn ReplyStream>>> {
        Box::pin(async {
            let what = "consume direct replies";
            let Some(publisher) = &self.publisher else {
                return Err(error::lost(what, "the connection has no publishing channel"));
            };
            let replies: Box<dyn ReplyStream> = Box::new(publisher.listen().await?);
            Ok(replies)
        })
    }

    fn declare_exchange<'a>(&'a self, exchange: &'a ExchangeSpec) -> BoxFuture<'a, Result<()>> {
        Box::pin(declare::exchange(&self.core, exchange))
    }

    fn declare_queue<'a>(&'a self, queue: &'a QueueSpec) -> BoxFuture<'a, Result<QueueInfo>> {
        Box::pin(declare::queue(&self.core, queue))
    }

    fn bind_queue<'a>(&'a self, binding: &'a BindingSpec) -> BoxFuture<'a, Result<()>> {
        Box::pin(declare::bind(&self.core, binding))
    }

    fn unbind_queue<'a>(&'a self, binding: &'a BindingSpec) -> BoxFuture<'a, Result<()>> {
        Box::pin(declare::unbind(&self.core, binding))
    }

    fn inspect_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<Option<QueueInfo>>> {
        Box::pin(declare::inspect(&self.core, queue))
    }

    fn queue_type<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<Option<QueueType>>> {
        Box::pin(declare::queue_type(&self.core, queue))
    }

    fn exchange_exists<'a>(&'a self, exchange: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(declare::exchange_exists(&self.core, exchange.to_owned()))
    }

    fn delete_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(declare::delete_queue(&self.core, queue))
    }

    fn delete_exchange<'a>(&'a self, exchange: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(declare::delete_exchange(&self.core, exchange))
    }

    fn purge_queue<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<u64>> {
        Box::pin(declare::purge(&self.core, queue))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let connection = &self.core.connection;
            // While the broker has paused the connection lapin writes nothing, not even a close.
            if self.core.end().is_none() && !connection.status().blocked() {
                let _ = timeout(self.core.step, connection.close(200, "OK".into())).await;
            }
            self.end("closed by the client");
            if !connection.status().connected() {
                // lapin's thread is about to end by itself, and logs a cut as an error.
                let _ = timeout(PARTING, self.wire.0.gone()).await;
            }
            self.wire.0.cut();
            // lapin's thread sees the cut at once; the bound is for a machine that stands still.
            let _ = timeout(self.core.step, self.wire.0.gone()).await;
            let switch = self.switch.lock().unwrap_or_else(PoisonError::into_inner).take();
            if let Some(switch) = switch {
                let _ = timeout(self.core.step, switch).await;
            }
        })
    }
}
