//! Several consumers of one queue that are started, scaled and closed together.

use std::{
    fmt,
    sync::{Arc, MutexGuard},
};

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::{
    build::{Plan, StartConsumer},
    consumer::{Consumer, NO_PREFETCH},
    run::{Control, shutdown},
};
use crate::{
    error::{Error, ErrorKind, Result},
    handler::{ConsumerCounters, ConsumerState, Counters},
    util::{BoxFuture, sync::Mutex},
};

/// Manages several consumers of one queue as a unit. Created by
/// [`StartConsumer::group`](super::StartConsumer).
///
/// Each member has its own channel, prefetch and concurrency. Members share the handler, other
/// settings and counters. Use a group when one channel limits throughput, or to scale with load.
///
/// Changes are serialized. As with a [`Consumer`], dropping the group stops it immediately;
/// [`close`](Self::close) shuts it down gracefully.
#[must_use = "dropping a group of consumers stops it"]
pub struct ConsumerGroup {
    plan: Plan,
    counters: Arc<Counters>,
    members: Mutex<Members>,
    /// Serializes changes.
    changing: tokio::sync::Mutex<()>,
}

struct Members {
    /// The oldest first.
    active: Vec<Arc<Consumer>>,
    /// Removed members that are still draining.
    leaving: Vec<Arc<Consumer>>,
    prefetch: u16,
    paused: bool,
    closed: bool,
}

impl StartConsumer {
    /// Starts a resizable group of `members` consumers, each with its own channel, prefetch and
    /// concurrency.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # let mq = acemq::connect("memory://group-example").await?;
    /// # mq.declare_queue(&acemq::Queue::new("orders.new").dead_letters()).await?;
    /// # async fn charge(_: acemq::Message<String>) -> Result<(), acemq::HandlerError> { Ok(()) }
    /// let group = mq.consumer::<String>("orders.new").prefetch(50).start(charge).group(3).await?;
    /// group.scale_to(6).await?; // the queue grows
    /// group.scale_to(1).await?; // and is empty again
    /// group.close().await?;
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`ConsumerGroup::scale_to`] and [`ConsumerBuilder::start`](crate::ConsumerBuilder::start).
    ///
    /// # Cancellation
    /// Dropping the future stops the members already started.
    pub async fn group(self, members: usize) -> Result<ConsumerGroup> {
        ConsumerGroup::start(self.plan()?, members).await
    }
}

impl ConsumerGroup {
    pub(crate) async fn start(plan: Plan, size: usize) -> Result<Self> {
        let members = Members {
            active: Vec::new(),
            leaving: Vec::new(),
            prefetch: plan.settings.prefetch,
            paused: false,
            closed: false,
        };
        let group = Self {
            plan,
            counters: Arc::default(),
            members: Mutex::new(members),
            changing: tokio::sync::Mutex::default(),
        };
        group.check_size(size)?;
        group.plan.check().await?;
        group.grow(size).await?;
        Ok(group)
    }

    /// The name of the consumed queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.plan.settings.queue
    }

    /// The number of members, excluding those being removed. A closed group keeps its last size,
    /// and [`member_states`](Self::member_states) reports [`ConsumerState::Closed`] for each.
    #[must_use]
    pub fn members(&self) -> usize {
        self.members.lock().active.len()
    }

    /// The state of each member, oldest first.
    #[must_use]
    pub fn member_states(&self) -> Vec<ConsumerState> {
        self.members.lock().active.iter().map(|member| member.state()).collect()
    }

    /// The combined counters of current and former members.
    #[must_use]
    pub fn counters(&self) -> ConsumerCounters {
        self.counters.read()
    }

    /// Resizes the group (minimum 1). New members start concurrently, and this resolves once all
    /// are subscribed. Scaling down closes the newest members gracefully, within one drain timeout.
    ///
    /// # Errors
    /// * A new member's start error. The group returns to its previous size.
    /// * [`ErrorKind::Timeout`] if a removed member times out, as in [`close`](Self::close).
    /// * [`ErrorKind::Config`] for 0, or for several exclusive or ordered consumers.
    /// * [`ErrorKind::Closed`] if the group or client is closed.
    ///
    /// # Cancellation
    /// Dropping the future cancels a scale-up. A scale-down continues.
    pub async fn scale_to(&self, members: usize) -> Result<()> {
        self.check_size(members)?;
        let _changing = self.changing.lock().await;
        let now = self.open("scale")?.active.len();
        if members >= now { self.grow(members - now).await } else { self.shrink(members).await }
    }

    /// Changes the prefetch of current and future members.
    ///
    /// # Errors
    /// See [`Consumer::set_prefetch`]. [`ErrorKind::Closed`] if the group is closed.
    ///
    /// # Cancellation
    /// Some members may keep their old prefetch.
    pub async fn set_prefetch(&self, count: u16) -> Result<()> {
        if count == 0 {
            return Err(self.error(ErrorKind::Config, "change the prefetch of", NO_PREFETCH));
        }
        let change = |members: &mut Members| members.prefetch = count;
        self.change("change the prefetch of", change, |member| Box::pin(member.set_prefetch(count)))
            .await
    }

    /// Pauses current and future members. See [`Consumer::pause`].
    ///
    /// # Errors
    /// [`ErrorKind::Closed`] if the group is closed.
    ///
    /// # Cancellation
    /// Some members may keep running.
    pub async fn pause(&self) -> Result<()> {
        let change = |members: &mut Members| members.paused = true;
        self.change("pause", change, |member| Box::pin(member.pause())).await
    }

    /// Resumes all members.
    ///
    /// # Errors
    /// See [`Consumer::resume`]. [`ErrorKind::Closed`] if the group is closed.
    ///
    /// # Cancellation
    /// Some members may stay paused.
    pub async fn resume(&self) -> Result<()> {
        let change = |members: &mut Members| members.paused = false;
        self.change("resume", change, |member| Box::pin(member.resume())).await
    }

    /// Closes all members like [`Consumer::close`], within one drain timeout. Repeated calls return
    /// the first call's result; other operations fail from now on.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] if handlers were still running, in which case they are cancelled and
    /// their messages requeued. Also if the broker did not take the last acks in time, so handled
    /// messages may be redelivered. The group is closed regardless.
    ///
    /// # Cancellation
    /// The operation continues if the future is dropped.
    pub async fn close(&self) -> Result<()> {
        let deadline = self.deadline();
        let all: Vec<_> = {
            let mut members = self.members.lock();
            members.closed = true;
            members.active.iter().chain(&members.leaving).cloned().collect()
        };
        let closed = self.close_these(&all, deadline).await;
        // A concurrent change finds the group closed, and closes the members that it started.
        let _ = timeout_at(deadline, self.changing.lock()).await;
        closed
    }

    async fn grow(&self, count: usize) -> Result<()> {
        let (prefetch, paused) = {
            let members = self.members.lock();
            (members.prefetch, members.paused)
        };
        let start = |_| {
            self.plan.start_member(
                Control::new(prefetch, paused.then_some(ConsumerState::Paused)),
                Some(Arc::clone(&self.counters)),
            )
        };
        let mut started = Vec::with_capacity(count);
        let mut failed = None;
        for member in join_all((0..count).map(start)).await {
            match member {
                Ok(member) => started.push(Arc::new(member)),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        if failed.is_none() {
            let mut members = self.members.lock();
            if !members.closed {
                members.active.append(&mut started);
                return Ok(());
            }
        }
        let closed = self.close_these(&started, self.deadline()).await;
        Err(failed.or_else(|| closed.err()).unwrap_or_else(|| self.closed("scale")))
    }

    async fn shrink(&self, remaining: usize) -> Result<()> {
        let newest = {
            let mut members = self.members.lock();
            let newest = members.active.split_off(remaining);
            members.leaving.extend(newest.iter().cloned());
            newest
        };
        let closed = self.close_these(&newest, self.deadline()).await;
        // Includes members that a cancelled change left behind.
        self.members.lock().leaving.retain(|member| member.state() != ConsumerState::Closed);
        closed
    }

    async fn close_these(&self, members: &[Arc<Consumer>], deadline: Instant) -> Result<()> {
        let members: Vec<_> = members.iter().map(|member| &*member.shared).collect();
        shutdown("group of consumers", &members, deadline).await
    }

    /// Changes the settings for future members, then each current member.
    async fn change(
        &self,
        what: &str,
        change: impl FnOnce(&mut Members),
        each: impl for<'a> Fn(&'a Consumer) -> BoxFuture<'a, Result<()>>,
    ) -> Result<()> {
        let _changing = self.changing.lock().await;
        let active = {
            let mut members = self.open(what)?;
            change(&mut members);
            members.active.clone()
        };
        let changed = join_all(active.iter().map(|member| each(member))).await;
        changed.into_iter().find(Result::is_err).unwrap_or(Ok(()))
    }

    fn check_size(&self, members: usize) -> Result<()> {
        if members == 0 {
            let why = "a group needs at least 1 member; pause or close it instead";
            return Err(self.error(ErrorKind::Config, "scale", why));
        }
        if members > 1 && self.plan.settings.exclusive {
            let why = "an exclusive consumer can have only 1 member";
            return Err(self.error(ErrorKind::Config, "scale", why));
        }
        if members > 1 && self.plan.is_ordered() {
            let why = "an ordered consumer can have only 1 member; raise its concurrency, or use \
                 `Client::partitions`";
            return Err(self.error(ErrorKind::Config, "scale", why));
        }
        Ok(())
    }

    /// The members of a group that is not closed.
    fn open(&self, what: &str) -> Result<MutexGuard<'_, Members>> {
        let members = self.members.lock();
        if members.closed { Err(self.closed(what)) } else { Ok(members) }
    }

    fn closed(&self, what: &str) -> Error {
        self.error(ErrorKind::Closed, what, "it is closed")
    }

    fn error(&self, kind: ErrorKind, what: &str, why: &str) -> Error {
        let queue = self.queue();
        Error::new(kind, format!("cannot {what} the group of consumers of \"{queue}\": {why}"))
            .with_queue(queue)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.plan.settings.client.options().drain_timeout
    }
}

impl fmt::Debug for ConsumerGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerGroup")
            .field("queue", &self.queue())
            .field("members", &self.member_states())
            .field("counters", &self.counters())
            .finish_non_exhaustive()
    }
}
