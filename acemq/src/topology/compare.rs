//! Comparing a topology with the broker's.

use std::collections::HashSet;

use super::{
    QUEUE_TYPE, QueueFacts, Topology,
    declare::warn_if_limit_remains,
    existing::{conflict_error, declare_auxiliary, declare_primary, has_fallback},
    objects::Objects,
    plan::{PlannedObject, PlannedStatus, TopologyObject, TopologyPlan},
};
use crate::{
    connection::Client,
    error::{Conflict, Error, ErrorKind, Result},
    transport::{BindTarget, BindingSpec, Link, QueueSpec, QueueType},
};

/// The note on every plan that is made over AMQP alone.
const UNKNOWN: &str = "bindings, policies and some arguments are not visible over AMQP; use the \
                       management API to compare them";

impl Client {
    /// Reports what [`apply`](Self::apply) would do, without changing anything.
    ///
    /// This uses AMQP only. It checks that each object exists, then redeclares it to compare
    /// settings; an object deleted between those steps is recreated. AMQP cannot list bindings, so
    /// they are always [`Create`](PlannedStatus::Create), with a note. `Client::plan_with` (feature
    /// `management`) compares them too.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// use acemq::{Exchange, Queue, Topology};
    ///
    /// let mq = acemq::connect("memory://plan-example").await?;
    /// mq.declare(&Queue::new("orders.new").into()).await?;
    /// let topology = Topology::new()
    ///     .exchange(Exchange::topic("orders"))
    ///     .queue(Queue::new("orders.new"))
    ///     .bind("orders.new", "orders", "order.*");
    /// let plan = mq.plan(&topology).await?.to_string();
    /// assert!(plan.starts_with(
    ///     "topology plan:\n\
    ///      \x20 create   exchange orders (topic)\n\
    ///      \x20 present  queue orders.new (quorum)\n\
    ///      \x20 create   binding orders.new <- orders [order.*]"
    /// ));
    /// # mq.close().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Config`] if [`Topology::check`] fails, [`ErrorKind::NotFound`] if a binding
    /// names an object that is in neither the topology nor the broker, or a connection error.
    /// Refused queries, and bindings of another connection's exclusive queue, appear as
    /// [`Unknown`](PlannedStatus::Unknown) in the plan.
    pub async fn plan(&self, topology: &Topology) -> Result<TopologyPlan> {
        topology.check()?;
        let objects = Objects::of(topology)?;
        let link = self.consuming_link().await?;
        let mut items = Vec::new();
        let listed = topology.listed_queues();
        for exchange in &objects.exchanges {
            let exists = link.exchange_exists(&exchange.name).await;
            let same = async { link.declare_exchange(exchange).await };
            items.push(PlannedObject {
                status: status(exists, same).await?,
                object: exchange.into(),
            });
        }
        for queue in &objects.queues {
            let exists = link.inspect_queue(&queue.name).await.map(|queue| queue.is_some());
            let same = async {
                match listed.contains(&*queue.name) {
                    true => compare_primary(&*link, queue).await,
                    false => declare_auxiliary(&*link, queue).await,
                }
            };
            items.push(PlannedObject { status: status(exists, same).await?, object: queue.into() });
        }
        let exchanges = objects.exchanges.iter().map(|exchange| &*exchange.name).collect();
        let queues = objects.queues.iter().map(|queue| &*queue.name).collect();
        for binding in &objects.bindings {
            let status = match check_ends(&*link, &exchanges, &queues, binding).await {
                Ok(()) => PlannedStatus::Create,
                // Such as a queue that is exclusive to another connection.
                Err(error) if error.kind() == ErrorKind::Refused => {
                    PlannedStatus::Unknown { reason: error.to_string(), exists: false }
                }
                Err(error) => return Err(error),
            };
            items.push(PlannedObject { status, object: binding.into() });
        }
        let notes = if items.is_empty() { Vec::new() } else { vec![UNKNOWN.to_owned()] };
        Ok(TopologyPlan { items, notes, ..TopologyPlan::default() })
    }

    /// Creates missing objects and returns the plan. If the plan has drift, nothing is created.
    /// [`Unknown`](PlannedStatus::Unknown) objects are declared, and a refusal stops the operation.
    ///
    /// By contrast, [`declare`](Self::declare) does not plan, and creates objects up to the first
    /// conflict.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`], with the plan, on drift. See also [`plan`](Self::plan) and
    /// [`declare`](Self::declare).
    ///
    /// # Cancellation
    /// Objects already declared remain.
    pub async fn apply(&self, topology: &Topology) -> Result<TopologyPlan> {
        let plan = self.plan(topology).await?;
        if plan.has_drift() {
            return Err(differs("apply a topology", &plan));
        }
        self.declare(topology).await?;
        Ok(plan)
    }

    /// Checks that all exchanges and queues exist with these settings, without changing anything.
    /// Use it at service startup. Without configure permission only existence is checked, which is
    /// logged. Bindings are checked only by `Client::validate_with` (feature `management`). A classic delay queue is accepted in place of a missing
    /// quorum one, with a warning.
    ///
    /// # Errors
    /// [`ErrorKind::Conflict`] on drift, [`ErrorKind::NotFound`] for a missing object, or
    /// [`ErrorKind::Refused`] if one could not be inspected. Each includes the plan. See also
    /// [`plan`](Self::plan).
    pub async fn validate(&self, topology: &Topology) -> Result<()> {
        self.validate_plan(topology, self.plan(topology).await?, false).await
    }

    /// `knows_bindings` is whether the plan lists existing bindings as present.
    pub(super) async fn validate_plan(
        &self,
        topology: &Topology,
        plan: TopologyPlan,
        knows_bindings: bool,
    ) -> Result<()> {
        if plan.has_drift() {
            return Err(differs("validate a topology", &plan));
        }
        let unknown = |there: bool| {
            plan.objects().iter().filter(move |item| {
                matches!(item.status, PlannedStatus::Unknown { exists, .. } if exists == there)
            })
        };
        if unknown(false).next().is_some() {
            let what = "the broker refused to inspect some objects; check the user's permissions";
            return Err(refused(ErrorKind::Refused, "validate a topology", what, &plan));
        }
        for item in unknown(true) {
            tracing::info!(
                "{} exists, but comparing its settings requires configure permission",
                item.object
            );
        }
        let link = self.consuming_link().await?;
        let listed = topology.listed_queues();
        for item in plan.changes() {
            match &item.object {
                TopologyObject::Binding { .. } | TopologyObject::ExchangeBinding { .. }
                    if !knows_bindings => {}
                TopologyObject::Queue { name, .. }
                    if !listed.contains(&**name) && has_fallback(&*link, name).await => {}
                _ => {
                    let what = "some objects are missing; apply the topology";
                    return Err(refused(ErrorKind::NotFound, "validate a topology", what, &plan));
                }
            }
        }
        Ok(())
    }
}

/// A broker with relaxed checks accepts a classic declaration of a quorum queue, so this asks for the type.
async fn compare_primary(link: &dyn Link, queue: &QueueSpec) -> Result<()> {
    let mut accepted = queue.clone();
    declare_primary(link, &mut accepted).await?;
    warn_if_limit_remains(queue, &accepted);
    if accepted.arguments.get(QUEUE_TYPE) != Some(&"classic".into()) {
        return Ok(());
    }
    match QueueFacts::ask_kind(link, &queue.name).await? {
        Some(QueueType::Quorum) => {
            Err(conflict_error(&queue.name, Conflict::new(QUEUE_TYPE, "classic", "quorum")))
        }
        _ => Ok(()),
    }
}

/// The status of an object. `same` redeclares it to compare its settings.
async fn status(
    exists: Result<bool>,
    same: impl Future<Output = Result<()>>,
) -> Result<PlannedStatus> {
    let is_there = exists.is_ok();
    let answer = match exists {
        Ok(false) => return Ok(PlannedStatus::Create),
        Ok(true) => same.await,
        Err(error) => Err(error),
    };
    let Err(error) = answer else { return Ok(PlannedStatus::Present) };
    let reason = error.to_string();
    match error.kind() {
        ErrorKind::Conflict => Ok(PlannedStatus::Drift { reason }),
        ErrorKind::Refused => Ok(PlannedStatus::Unknown { reason, exists: is_there }),
        _ => Err(error),
    }
}

/// Fails if a binding's source or destination is neither in the topology nor on the broker.
async fn check_ends(
    link: &dyn Link,
    exchanges: &HashSet<&str>,
    queues: &HashSet<&str>,
    binding: &BindingSpec,
) -> Result<()> {
    let BindingSpec { target, exchange, .. } = binding;
    for end in [&BindTarget::Exchange(exchange.clone()), target] {
        let exists = match end {
            BindTarget::Queue(name) => {
                queues.contains(&**name) || link.inspect_queue(name).await?.is_some()
            }
            BindTarget::Exchange(name) => {
                exchanges.contains(&**name) || link.exchange_exists(name).await?
            }
        };
        if !exists {
            let text = format!(
                "cannot bind {target} to exchange \"{exchange}\": {end} is neither in this \
                 topology nor on the broker; add it"
            );
            return Err(binding.annotate(Error::new(ErrorKind::NotFound, text)));
        }
    }
    Ok(())
}

fn differs(doing: &str, plan: &TopologyPlan) -> Error {
    let what = "some objects exist with different settings, and nothing was changed; delete \
                them, or declare their existing settings";
    refused(ErrorKind::Conflict, doing, what, plan)
}

fn refused(kind: ErrorKind, doing: &str, what: &str, plan: &TopologyPlan) -> Error {
    Error::new(kind, format!("cannot {doing}: {what}\n{plan}"))
}
