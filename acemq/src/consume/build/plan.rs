//! A consumer whose settings are valid, and its start.

use std::sync::Arc;

use tokio::sync::OnceCell;

use super::{checks, needs::QueueNeeds, obstacles::Obstacles, routers};
use crate::{
    consume::{
        consumer::Consumer,
        copying::{Copying, CopyingSettings, check_crash_limit},
        ordered::{Ordered, OrderedSettings},
        rejecting::Rejecting,
        run::{Control, Discipline, FailureStreak, Settings, Shared},
    },
    error::Result,
    handler::{Counters, OnFailure, Processor},
    retry::RetryPolicy,
    runtime::Phase,
    topology::QueueFacts,
};

/// It can start several consumers: the members of a group, or one for each partition.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) settings: Settings,
    pub(super) discipline: DisciplineSettings,
    pub(super) processor: Arc<dyn Processor>,
    pub(super) needs: QueueNeeds,
    /// Whether a subscription declares the queue with an expiry.
    pub(super) has_expiring_queue: bool,
    pub(super) phase: Phase,
    /// Shared by the members of a group.
    pub(super) streak: Arc<FailureStreak>,
    /// Set by the first member of a group.
    pub(super) route_checked: OnceCell<()>,
}

#[derive(Clone)]
pub(super) enum DisciplineSettings {
    Copying(CopyingSettings),
    Ordered(OrderedSettings),
    Rejecting(OnFailure),
}

impl Plan {
    /// The same consumer on another queue.
    pub(crate) fn for_queue(&self, queue: &str) -> Self {
        let mut plan = Self { streak: Arc::default(), ..self.clone() };
        plan.settings.queue = queue.into();
        plan
    }

    pub(crate) fn is_ordered(&self) -> bool {
        matches!(self.discipline, DisciplineSettings::Ordered(_))
    }

    /// Whether dead letters go to queues of the consumer's own.
    pub(crate) fn copies_dead_letters(&self) -> bool {
        match &self.discipline {
            DisciplineSettings::Copying(_) => true,
            DisciplineSettings::Ordered(ordered) => ordered.copier.is_some(),
            DisciplineSettings::Rejecting(_) => false,
        }
    }

    pub(crate) async fn start(self) -> Result<Consumer> {
        self.check().await?;
        self.start_member(Control::new(self.settings.prefetch, None), None).await
    }

    /// Fails with one error that has the `obstacles` so far, and those of all `plans`. Only a client that
    /// cannot declare everything has to ask before the first of them starts.
    pub(crate) async fn check_all(plans: &[&Self], mut obstacles: Obstacles) -> Result<()> {
        let Some(Self { settings, .. }) = plans.first() else { return Ok(()) };
        if !settings.declares || settings.client.recorded_topology().is_provisioned() {
            for plan in plans {
                plan.inspect_queue(&mut obstacles).await?;
                plan.inspect_own_queues(&mut obstacles).await?;
            }
        }
        obstacles.check(settings)
    }

    /// The reasons why it must not start on such a queue.
    pub(crate) fn unmet_needs(&self, queue: &QueueFacts) -> Vec<&'static str> {
        self.needs.unmet(queue)
    }

    async fn inspect_queue(&self, obstacles: &mut Obstacles) -> Result<()> {
        let Settings { client, queue, .. } = &self.settings;
        // Subscribing reports a queue that does not exist.
        if !self.needs.are_none()
            && let Some(facts) = QueueFacts::of(client, queue).await?
        {
            obstacles.add_unmet(queue, self.needs.unmet(&facts));
        }
        Ok(())
    }

    async fn inspect_own_queues(&self, obstacles: &mut Obstacles) -> Result<()> {
        let retry = match &self.discipline {
            DisciplineSettings::Copying(copying) => &copying.retry,
            _ if self.copies_dead_letters() => &RetryPolicy::none(),
            _ => return Ok(()),
        };
        checks::own_queues(&self.settings, retry, obstacles).await
    }

    /// The checks that need a server. Call it before the first consumer starts.
    pub(crate) async fn check(&self) -> Result<()> {
        let Self { settings, processor, .. } = self;
        let mut obstacles = Obstacles::default();
        self.inspect_queue(&mut obstacles).await?;
        // Otherwise the consumer declares those queues, and lists the ones that it may not.
        if !settings.declares || !obstacles.is_empty() {
            self.inspect_own_queues(&mut obstacles).await?;
        }
        let optional = obstacles.optional.clone();
        obstacles.check(settings)?;
        checks::warn_about_missing_queues(settings, &optional);
        checks::warn_about_concurrency(settings, &**processor);
        if self.copies_dead_letters() {
            checks::warn_if_temporary(settings, self.has_expiring_queue);
        }
        let mut reorders = settings.concurrency > 1;
        if let DisciplineSettings::Copying(CopyingSettings { retry, crash_limit, .. }) =
            &self.discipline
        {
            check_crash_limit(settings, *crash_limit).await?;
            checks::warn_about_delay_queues(settings, retry);
            reorders |= retry.max_attempts() > 1;
        }
        if reorders && !self.is_ordered() {
            checks::warn_if_queue_is_ordered(settings).await;
        }
        checks::store(settings, &**processor).await
    }

    /// Starts one consumer. A member of a group gets the `group`'s counters.
    pub(crate) async fn start_member(
        &self,
        control: Control,
        group: Option<Arc<Counters>>,
    ) -> Result<Consumer> {
        let mut ordered = None;
        let discipline: Arc<dyn Discipline> = match self.discipline.clone() {
            DisciplineSettings::Copying(settings) => Arc::new(Copying::new(
                settings,
                &self.settings.client,
                self.processor.inbox().lease,
            )),
            DisciplineSettings::Ordered(settings) => {
                Arc::<Ordered>::clone(ordered.insert(Arc::new(Ordered::new(settings))))
            }
            DisciplineSettings::Rejecting(on_failure) => Arc::new(Rejecting(on_failure)),
        };
        let (settings, processor) = (self.settings.clone(), Arc::clone(&self.processor));
        let streak = Arc::clone(&self.streak);
        let shared = Arc::new(Shared::new(settings, processor, discipline, control, streak, group));
        let desired = shared.watch().current();
        let subscribed = if let Some(state) = desired.suspended {
            shared.cx.state.send_replace(state);
            None
        } else {
            self.settings.client.yield_to_recoveries().await?;
            if self.copies_dead_letters() {
                self.route_checked
                    .get_or_try_init(|| checks::failure_route(&self.settings))
                    .await?;
            }
            Some(shared.subscribe(desired.prefetch).await?)
        };
        routers::register(&shared)?;
        Consumer::spawn(shared, ordered, subscribed, self.phase)
    }
}
