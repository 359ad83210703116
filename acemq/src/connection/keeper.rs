//! Keeps one broker connection alive.
//!
//! A [`LinkKeeper`] owns the task that watches a link, dials again with backoff when it ends, and
//! brings exclusive queues back before anybody gets the new link.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    events::{Announcer, ConnectionRole},
    owned::OwnedTopology,
    pauses::Pauses,
    state::{ConnectionState, StateWatch},
};
use crate::{
    error::{Error, ErrorKind, Result},
    transport::{DialOptions, Link, LinkState, Transport},
};

/// A connection that lasted this long was a good one: the next attempt is made at once.
const STABLE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct LinkKeeper {
    shared: Arc<Shared>,
    task: Mutex<Option<AbortOnDropHandle<()>>>,
}

#[derive(Debug)]
struct Shared {
    role: ConnectionRole,
    announcer: Arc<Announcer>,
    transport: Arc<dyn Transport>,
    options: DialOptions,
    link: watch::Sender<Option<Arc<dyn Link>>>,
    state: watch::Sender<ConnectionState>,
    /// The live link's; apart from it, since whoever watches must not keep a link.
    address: watch::Sender<Option<String>>,
    owned: OwnedTopology,
    /// Cancelled by the first connection, or by a failure that waiting does not cure.
    startup: CancellationToken,
    closing: CancellationToken,
}

impl LinkKeeper {
    pub(super) fn new(
        (role, announcer): (ConnectionRole, &Arc<Announcer>),
        transport: Arc<dyn Transport>,
        options: DialOptions,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                role,
                announcer: Arc::clone(announcer),
                transport,
                options,
                link: watch::Sender::new(None),
                state: watch::Sender::new(ConnectionState::Idle),
                address: watch::Sender::new(None),
                owned: OwnedTopology::default(),
                startup: CancellationToken::new(),
                closing: CancellationToken::new(),
            }),
            task: Mutex::new(None),
        }
    }

    /// Dials once, so that the caller gets the error of a connection that cannot be made.
    pub(super) async fn connect(&self) -> Result<()> {
        let link = self.shared.dial().await?;
        tracing::info!(
            connection = %self.shared.options.connection_name, address = link.address(), "connected"
        );
        self.start(Some(link));
        Ok(())
    }

    pub(super) fn watch(&self) -> StateWatch {
        StateWatch {
            state: self.shared.state.subscribe(),
            address: self.shared.address.subscribe(),
        }
    }

    /// AMQP's `connection_name`.
    pub(super) fn name(&self) -> &str {
        &self.shared.options.connection_name
    }

    /// Begins to connect, unless it has. Has to be called inside a tokio runtime.
    pub(super) fn begin(&self) {
        self.start(None);
    }

    /// Whether nobody looks after the connection any more, though it was not closed.
    pub(super) fn has_ended(&self) -> bool {
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner);
        let ended = task.as_ref().is_some_and(AbortOnDropHandle::is_finished);
        ended && !self.shared.closing.is_cancelled()
    }

    /// The live link, if there is one.
    pub(super) fn current(&self) -> Option<Arc<dyn Link>> {
        self.shared.link.borrow().clone()
    }

    /// Follows the live link. Whoever holds this holds no link.
    pub(super) fn links(&self) -> watch::Receiver<Option<Arc<dyn Link>>> {
        self.shared.link.subscribe()
    }

    /// The live link, waited for until `deadline`; the connection is begun if it was not.
    pub(super) async fn link(&self, deadline: Instant) -> Result<Arc<dyn Link>> {
        if let Some(link) = self.current() {
            return Ok(link);
        }
        self.start(None);
        let mut links = self.shared.link.subscribe();
        let wait = links.wait_for(Option::is_some);
        tokio::select! {
            biased;
            () = self.shared.closing.cancelled() => Err(closed()),
            found = tokio::time::timeout_at(deadline, wait) => match found {
                Ok(Ok(link)) => link.clone().ok_or_else(closed),
                Ok(Err(_)) => Err(closed()),
                Err(_) => Err(self.not_connected()),
            },
        }
    }

    /// Waits for the first connection, a permanent failure or `deadline`.
    pub(super) async fn wait_for_broker(&self, deadline: Instant) {
        self.begin();
        let over = self.shared.closing.run_until_cancelled(self.shared.startup.cancelled());
        let _ = tokio::time::timeout_at(deadline, over).await;
    }

    /// Waits until `old` is no longer the live link, or until `deadline`.
    pub(super) async fn wait_past(&self, old: &Arc<dyn Link>, deadline: Instant) {
        let mut links = self.shared.link.subscribe();
        let past = links.wait_for(|link| link.as_ref().is_none_or(|link| !Arc::ptr_eq(link, old)));
        // Past the deadline the caller finds the same link and reports what happens on it.
        let _ = tokio::time::timeout_at(deadline, past).await;
    }

    pub(super) fn owned(&self) -> &OwnedTopology {
        &self.shared.owned
    }

    /// Ends the connection for good and waits until it has ended.
    pub(super) async fn close(&self) {
        self.shared.closing.cancel();
        let task = self.task.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            // A task that was aborted or panicked has ended as well.
            let _ = task.await;
        }
        self.shared.set_link(None);
        self.shared.set_state(ConnectionState::Closed, None);
    }

    /// Begins to keep the connection, once; a link that is already there is kept from then on.
    fn start(&self, link: Option<Arc<dyn Link>>) {
        let mut task = self.task.lock().unwrap_or_else(PoisonError::into_inner);
        if task.is_some() || self.shared.closing.is_cancelled() {
            return;
        }
        if let Some(link) = &link {
            self.shared.connected(link);
        }
        let shared = Arc::clone(&self.shared);
        *task = Some(AbortOnDropHandle::new(tokio::spawn(async move { shared.keep(link).await })));
    }

    fn not_connected(&self) -> Error {
        let state = self.shared.state.borrow().clone();
        let reason = match state {
            ConnectionState::Lost(reason) | ConnectionState::Recovering { reason, .. } => {
                format!("{reason}; reconnecting")
            }
            _ => "timed out while connecting".to_owned(),
        };
        Error::new(ErrorKind::Connect, format!("not connected to the broker ({reason})"))
    }
}

/// Whether an error of declaring a queue says nothing against the connection.
fn concerns_the_queue(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::Config
            | ErrorKind::Conflict
            | ErrorKind::LimitReached
            | ErrorKind::NotFound
            | ErrorKind::Refused
            | ErrorKind::TooLarge
    )
}

fn closed() -> Error {
    Error::new(ErrorKind::Closed, "the client is closed")
}

impl Shared {
    async fn keep(&self, first: Option<Arc<dyn Link>>) {
        let mut next = first;
        let mut pauses = Pauses::new();
        loop {
            let link = match next.take() {
                Some(link) => link,
                None => tokio::select! {
                    () = self.closing.cancelled() => return,
                    link = self.dial_until_connected(&mut pauses) => link,
                },
            };
            let since = Instant::now();
            self.connected(&link);
            tokio::select! {
                () = self.closing.cancelled() => {
                    link.close().await;
                    return;
                }
                reason = self.follow(&*link) => {
                    link.distrust();
                    self.set_link(None);
                    tracing::warn!(
                        connection = %self.options.connection_name, address = link.address(),
                        %reason, "connection lost"
                    );
                    let lost = ConnectionState::Lost(reason.clone());
                    self.set_state(lost, Some(link.address()));
                    self.set_state(ConnectionState::Recovering { attempt: 1, reason }, None);
                }
            }
            if since.elapsed() >= STABLE {
                pauses = Pauses::new();
            }
        }
    }

    fn connected(&self, link: &Arc<dyn Link>) {
        self.set_link(Some(Arc::clone(link)));
        self.set_state(ConnectionState::Connected, Some(link.address()));
        self.startup.cancel();
    }

    /// Changes the state, and announces that it has changed in the same order.
    fn set_state(&self, new: ConnectionState, address: Option<&str>) {
        self.state.send_if_modified(|state| {
            let changed = *state != new;
            if changed {
                self.announcer.announce(self.role, &new, address);
                *state = new;
            }
            changed
        });
    }

    fn set_link(&self, link: Option<Arc<dyn Link>>) {
        self.address.send_replace(link.as_ref().map(|link| link.address().to_owned()));
        self.link.send_replace(link);
    }

    /// Reports what the link does until it ends, and says why it did.
    async fn follow(&self, link: &dyn Link) -> String {
        let mut states = link.state();
        loop {
            let state = states.borrow_and_update().clone();
            match state {
                LinkState::Open => {
                    self.set_state(ConnectionState::Connected, Some(link.address()));
                }
                LinkState::Blocked { reason, .. } => {
                    tracing::warn!(
                        connection = %self.options.connection_name, %reason,
                        "the broker has blocked this connection; publishing is paused"
                    );
                    self.set_state(ConnectionState::Blocked(reason), Some(link.address()));
                }
                LinkState::Ended(reason) => return reason,
            }
            if states.changed().await.is_err() {
                return "the transport has stopped".to_owned();
            }
        }
    }

    async fn dial_until_connected(&self, pauses: &mut Pauses) -> Arc<dyn Link> {
        let mut attempt = 1_u32;
        let mut pause = pauses.after_loss();
        let mut said = String::new();
        loop {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            match self.dial().await {
                Ok(link) => {
                    tracing::info!(
                        connection = %self.options.connection_name, address = link.address(),
                        attempt, "connected"
                    );
                    return link;
                }
                Err(error) => {
                    let reason = error.to_string();
                    if reason == said {
                        tracing::debug!(
                            connection = %self.options.connection_name, attempt, %error,
                            "connection attempt failed again; retrying"
                        );
                    } else {
                        tracing::warn!(
                            connection = %self.options.connection_name, attempt, %error,
                            "connection attempt failed; retrying"
                        );
                        said.clone_from(&reason);
                    }
                    pause = pauses.after(&error);
                    attempt = attempt.saturating_add(1);
                    self.set_state(ConnectionState::Recovering { attempt, reason }, None);
                    if !error.is_transient() {
                        self.startup.cancel();
                    }
                }
            }
        }
    }

    /// A new link on which the connection's own queues exist again.
    async fn dial(&self) -> Result<Arc<dyn Link>> {
        let link = self.transport.dial(self.options.clone()).await?;
        let restored = self.restore_all(&*link).await;
        if restored.is_err() {
            // A node that takes logins and can do no more.
            link.distrust();
        }
        restored.map(|()| link)
    }

    async fn restore_all(&self, link: &dyn Link) -> Result<()> {
        for name in &self.owned.of_the_connection() {
            match self.owned.restore(link, name).await {
                // One queue must not keep every consumer away. Its own consumer tries again: the
                // broker may not have seen the end of the last connection yet, whose queue it was, or
                // have no room for another queue.
                Err(error) if concerns_the_queue(error.kind()) => {
                    tracing::error!(
                        connection = %self.options.connection_name, %error,
                        "failed to redeclare an exclusive queue after reconnecting"
                    );
                }
                restored => restored?,
            }
        }
        Ok(())
    }
}
