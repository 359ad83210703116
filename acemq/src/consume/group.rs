//! Several consumers of one queue that are started, scaled and closed together.

use std::{
    fmt,
    future::IntoFuture,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::{
    Consumer, ConsumerCounters, ConsumerState,
    counters::Counters,
    part::stranded,
    start::{NO_PREFETCH, Recipe},
};
use crate::{
    error::{Error, ErrorKind, Result},
    transport::BoxFuture,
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
    recipe: Recipe,
    counters: Arc<Counters>,
    members: Mutex<Members>,
    /// Whoever changes the group has it until that is done.
    changing: tokio::sync::Mutex<()>,
}

struct Members {
    /// The oldest first.
    active: Vec<Arc<Consumer>>,
    /// These finish what they have begun.
    leaving: Vec<Arc<Consumer>>,
    prefetch: u16,
    paused: bool,
    closed: bool,
}

/// Starts a group when awaited. Created by [`StartConsumer::group`](super::StartConsumer::group).
#[must_use = "nothing starts until this is awaited"]
pub struct StartConsumerGroup {
    recipe: Recipe,
    members: usize,
}

impl StartConsumerGroup {
    pub(super) fn new(recipe: Recipe, members: usize) -> Self {
        Self { recipe, members }
    }

    async fn run(self) -> Result<ConsumerGroup> {
        let Self { recipe, members: wanted } = self;
        let members = Members {
            active: Vec::new(),
            leaving: Vec::new(),
            prefetch: recipe.settings.prefetch,
            paused: false,
            closed: false,
        };
        let group = ConsumerGroup {
            recipe,
            counters: Arc::default(),
            members: Mutex::new(members),
            changing: tokio::sync::Mutex::default(),
        };
        group.check_size(wanted)?;
        group.recipe.check().await?;
        group.grow(wanted).await?;
        Ok(group)
    }
}

impl ConsumerGroup {
    /// The name of the consumed queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.recipe.settings.queue
    }

    /// The number of members, excluding those being removed. A closed group keeps its last size,
    /// and [`member_states`](Self::member_states) reports [`ConsumerState::Closed`] for each.
    #[must_use]
    pub fn members(&self) -> usize {
        self.lock().active.len()
    }

    /// The state of each member, oldest first.
    #[must_use]
    pub fn member_states(&self) -> Vec<ConsumerState> {
        self.lock().active.iter().map(|member| member.state()).collect()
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
            let mut members = self.lock();
            members.closed = true;
            members.active.iter().chain(&members.leaving).cloned().collect()
        };
        let closed = self.close_these(&all, deadline).await;
        // A change that is on its way finds the group closed, and closes what it has started.
        let _ = timeout_at(deadline, self.changing.lock()).await;
        closed
    }

    async fn grow(&self, count: usize) -> Result<()> {
        let (prefetch, paused) = {
            let members = self.lock();
            (members.prefetch, members.paused)
        };
        let start = |_| self.recipe.start(prefetch, paused, Some(Arc::clone(&self.counters)));
        let (mut started, mut failed) = (Vec::with_capacity(count), None);
        for member in join_all((0..count).map(start)).await {
            match member {
                Ok(member) => started.push(Arc::new(member)),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        if failed.is_none() {
            let mut members = self.lock();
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
            let mut members = self.lock();
            let newest = members.active.split_off(remaining);
            members.leaving.extend(newest.iter().cloned());
            newest
        };
        let closed = self.close_these(&newest, self.deadline()).await;
        // Also those that a change left here whose future was dropped.
        self.lock().leaving.retain(|member| member.state() != ConsumerState::Closed);
        closed
    }

    async fn close_these(&self, members: &[Arc<Consumer>], deadline: Instant) -> Result<()> {
        let stopped = join_all(members.iter().map(|member| member.core().stopped(deadline))).await;
        stranded("group of consumers", self.queue(), stopped.into_iter().sum())?;
        members.iter().try_for_each(|member| member.core().check_flushed())
    }

    /// Changes what new members begin with, then every member there is.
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
        if members > 1 && self.recipe.settings.exclusive {
            let why = "an exclusive consumer can have only 1 member";
            return Err(self.error(ErrorKind::Config, "scale", why));
        }
        if members > 1 && self.recipe.settings.ordered_by.is_some() {
            let why = "an ordered consumer can have only 1 member; raise its concurrency, or use \
                 `Client::partitions`";
            return Err(self.error(ErrorKind::Config, "scale", why));
        }
        Ok(())
    }

    /// The members of a group that is not closed.
    fn open(&self, what: &str) -> Result<MutexGuard<'_, Members>> {
        let members = self.lock();
        if members.closed { Err(self.closed(what)) } else { Ok(members) }
    }

    fn closed(&self, what: &str) -> Error {
        self.error(ErrorKind::Closed, what, "it is closed")
    }

    fn error(&self, kind: ErrorKind, what: &str, why: &str) -> Error {
        let queue = self.queue();
        Error::new(kind, format!("{what} the group of consumers of \"{queue}\": {why}"))
            .with_queue(queue)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.recipe.settings.client.options().drain_timeout
    }

    fn lock(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IntoFuture for StartConsumerGroup {
    type Output = Result<ConsumerGroup>;
    type IntoFuture = BoxFuture<'static, Result<ConsumerGroup>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for StartConsumerGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StartConsumerGroup")
            .field("queue", &self.recipe.settings.queue)
            .field("members", &self.members)
            .finish_non_exhaustive()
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
