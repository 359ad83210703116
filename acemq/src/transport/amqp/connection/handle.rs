//! The connection state that channels, the driver and the link share.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{
    runtime::Handle,
    sync::{Mutex, oneshot, watch},
    time::timeout_at,
};
use tokio_util::task::TaskTracker;

use super::{
    channel_limit::ChannelLimit,
    ids::{ChannelId, ChannelIds, Lifetime},
    registry::ChannelRegistry,
};
use crate::{
    error::Result,
    transport::{
        Limits, LinkState,
        amqp::{error, limits::Quirks},
        stall::timeout,
    },
};

/// How long to wait for `channel.close-ok` after both sides closed a channel at once.
const CROSSED_CLOSE: Duration = Duration::from_secs(2);

pub(crate) struct Connection {
    pub(crate) step_timeout: Duration,
    pub(crate) state: watch::Sender<LinkState>,
    pub(crate) limits: Limits,
    pub(crate) quirks: Quirks,
    /// `None` if the broker derives the user from a certificate or token.
    pub(crate) user: Option<String>,
    pub(crate) registry: ChannelRegistry,
    pub(crate) ids: Arc<ChannelIds>,
    channel_limit: Arc<ChannelLimit>,
    /// Held during a ping or an exchange check, so that concurrent ones share a channel.
    pub(crate) probing: Mutex<()>,
    end_reason: OnceLock<String>,
    runtime: Handle,
    tasks: TaskTracker,
}

impl Connection {
    pub(crate) fn new(
        limits: Limits,
        quirks: Quirks,
        channel_max: u16,
        channel_limit: Arc<ChannelLimit>,
        user: Option<&str>,
        step_timeout: Duration,
    ) -> Arc<Self> {
        let connection = Arc::new(Self {
            step_timeout,
            state: watch::Sender::new(LinkState::Open),
            limits,
            quirks,
            user: user.map(str::to_owned),
            registry: ChannelRegistry::default(),
            ids: ChannelIds::new(channel_max),
            channel_limit,
            probing: Mutex::new(()),
            end_reason: OnceLock::new(),
            runtime: Handle::current(),
            tasks: TaskTracker::new(),
        });
        connection.apply_channel_limit();
        connection
    }

    /// Stays within the channels that the broker allowed an earlier connection.
    fn apply_channel_limit(self: &Arc<Self>) {
        let Some((limit, until)) = self.channel_limit.current() else { return };
        let withheld = self.ids.restrict(limit);
        let connection = Arc::clone(self);
        self.spawn(async move {
            let _ = timeout_at(until, connection.ended()).await;
            drop(withheld);
        });
    }

    /// Handles the broker's `connection.close`.
    pub(super) fn closed_by_broker(&self, code: u16, text: &str) {
        let mut reason = format!("{text} ({code})");
        if error::is_channel_limit(text) {
            // The broker has answered every accepted `channel.open` by now.
            let open = self.registry.count_open() + self.ids.idle();
            self.channel_limit.refused(u16::try_from(open).unwrap_or(u16::MAX));
            reason +=
                "; close some consumers, or raise channel_max_per_node or the user's max-channels";
        }
        self.end(&reason);
    }

    /// Changes the state, unless it is `Ended`.
    pub(super) fn set_state(&self, new: LinkState) {
        self.state.send_if_modified(|state| state.update(new));
    }

    /// Fails all channels and stops the driver. The first reason is kept. The caller must not
    /// hold a channel's lock.
    pub(crate) fn end(&self, reason: &str) {
        let reason = self.end_reason.get_or_init(|| reason.to_owned());
        self.set_state(LinkState::Ended(reason.clone()));
        self.registry.end(reason);
        self.registry.wake_driver();
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end_reason.get().is_some()
    }

    /// Waits until the connection ends and returns the reason.
    pub(crate) async fn ended(&self) -> String {
        // Cannot fail: `self` owns the sender.
        let _ = self.state.subscribe().wait_for(|state| matches!(state, LinkState::Ended(_))).await;
        self.end_reason.get().cloned().unwrap_or_default()
    }

    /// Spawns a task, which must finish when the connection ends.
    pub(crate) fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        self.tasks.spawn_on(task, &self.runtime);
    }

    /// Waits for the tasks of an ended connection.
    pub(crate) async fn join_tasks(&self) {
        self.tasks.close();
        if timeout(self.step_timeout, self.tasks.wait()).await.is_err() {
            tracing::warn!(
                "connection tasks are still pending after close; is their runtime blocked?"
            );
        }
    }

    /// Runs `work` once no `close-ok` can still arrive for a channel that both sides closed.
    ///
    /// RabbitMQ 4.0.5 sometimes drops that reply. The channel number stays reserved meanwhile,
    /// so that a new channel cannot mistake the reply for its own.
    pub(crate) fn after_crossed_close(self: &Arc<Self>, work: impl FnOnce() + Send + 'static) {
        let connection = Arc::clone(self);
        self.spawn(async move {
            let _ = timeout(CROSSED_CLOSE, connection.ended()).await;
            work();
        });
    }

    pub(crate) async fn allocate_channel(
        &self,
        lifetime: Lifetime,
        action: &str,
    ) -> Result<ChannelId> {
        // Expires before the step timeout, which would blame the broker.
        let bound = self.step_timeout.mul_f32(0.9);
        timeout(bound, self.ids.take(lifetime, action))
            .await
            .unwrap_or_else(|_| Err(error::no_channel(action, bound)))
    }

    /// Runs `work` in a task under the step timeout, so that cancelling the caller cannot leave
    /// a channel half open.
    pub(crate) async fn complete<T: Send + 'static>(
        self: &Arc<Self>,
        action: String,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = oneshot::channel();
        let connection = Arc::clone(self);
        let bound = self.step_timeout;
        let what = action.clone();
        self.spawn(async move {
            let result = tokio::select! {
                // A pipelined request may have been answered before a later one ended the connection.
                biased;
                result = timeout(bound, work) => {
                    result.unwrap_or_else(|_| Err(error::timed_out(&what, bound)))
                }
                reason = connection.ended() => Err(error::lost(&what, &reason)),
            };
            let _ = sender.send(result);
        });
        receiver.await.unwrap_or_else(|_| Err(error::lost(&action, "the runtime is shutting down")))
    }
}
