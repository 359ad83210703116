//! A queue's type, arguments and policy. Rules about queues are functions of these facts, and only this module
//! asks for them.
//!
//! | Source | Reveals | Needs |
//! |---|---|---|
//! | This client's own declaration | the declaration | |
//! | A lookup | the declaration | RabbitMQ 4, without an alarm |
//! | Otherwise, a refused consumer | the type | the read permission |
//! | Otherwise, refused declarations | the declaration | the configure permission, and a name that leaves room in the reply |
//! | The management API | the declaration and the policy | |

use super::{
    DEAD_LETTER_ARGUMENT, DELIVERY_LIMIT, NO_DELIVERY_LIMIT, QUEUE_TYPE, Queue, SINGLE_ACTIVE,
    names::delay_of, objects::with_dead_letters, refusals::existing_declaration,
};
#[cfg(feature = "_management")]
use crate::management::{Management, QueueDetails};
use crate::{
    connection::Client,
    envelope::{HeaderValue, Headers},
    error::{ErrorKind, Result},
    transport::{Link, Lookup, QueueSpec, QueueType},
};

/// RabbitMQ's default from 4.0.
const DEFAULT_DELIVERY_LIMIT: i64 = 20;

/// A queue's type, declaration and policy, each of which may be unknown. For the CLI; not part of the
/// stable API.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct QueueFacts {
    kind: Option<QueueType>,
    declaration: Option<QueueSpec>,
    policy: Option<Headers>,
    /// It has no delivery limit by default, and reads a negative one as zero.
    is_rabbitmq_3: bool,
}

impl QueueFacts {
    fn new(kind: Option<QueueType>, declaration: Option<QueueSpec>, version: Option<&str>) -> Self {
        let is_rabbitmq_3 = version.is_some_and(|version| version.starts_with("3."));
        Self { kind, declaration, policy: None, is_rabbitmq_3 }
    }

    fn of_declaration(spec: QueueSpec, version: Option<&str>) -> Self {
        Self::new(declared_type(&spec), Some(spec), version)
    }

    /// Those of a queue that is yet to be declared. An untyped one counts as classic, so ask the broker
    /// afterwards.
    pub(crate) fn planned(queue: &Queue) -> Self {
        let spec = with_dead_letters(queue);
        Self::new(declared_type(&spec).or(Some(QueueType::Classic)), Some(spec), None)
    }

    /// Asks the broker, unless this client's own declaration tells. `None` if the queue does not exist.
    pub(crate) async fn of(client: &Client, queue: &str) -> Result<Option<Self>> {
        let own = client.recorded_topology().declared(queue);
        // A virtual host has a default type, and a broker with relaxed checks accepts a classic
        // declaration of a quorum queue.
        let is_certain = |spec: &QueueSpec| {
            spec.exclusive || declared_type(spec).is_some_and(|kind| kind != QueueType::Classic)
        };
        if let Some(own) = own.clone().filter(is_certain) {
            return Ok(Some(Self::of_declaration(own, client.broker_version().as_deref())));
        }
        client.yield_to_recoveries().await?;
        Self::ask_with(&*client.consuming_link().await?, queue, own).await
    }

    /// Asks the broker. `None` if the queue does not exist.
    pub(crate) async fn ask(link: &dyn Link, queue: &str) -> Result<Option<Self>> {
        Self::ask_with(link, queue, None).await
    }

    async fn ask_with(
        link: &dyn Link,
        queue: &str,
        own: Option<QueueSpec>,
    ) -> Result<Option<Self>> {
        match link.look_up_queue(queue).await? {
            Lookup::Found(spec) => return Ok(Some(Self::of_declaration(spec, link.version()))),
            Lookup::Missing => return Ok(None),
            Lookup::Unavailable => {}
        }
        // A declaration would create a missing queue.
        let kind = match link.inspect_queue(queue).await {
            Ok(None) => return Ok(None),
            Ok(Some(_)) => link.queue_type(queue).await,
            Err(error) => Err(error),
        };
        let kind = match kind {
            Err(error) if error.kind() == ErrorKind::Refused => None,
            kind => kind?,
        };
        let declaration = match own {
            Some(own) if kind == Some(QueueType::Classic) => Some(own),
            _ => existing_declaration(link, &likely(queue, kind)).await?,
        };
        let kind = kind.or_else(|| declared_type(declaration.as_ref()?));
        Ok(Some(Self::new(kind, declaration, link.version())))
    }

    /// Asks only for the type, which declares nothing on any broker.
    pub(crate) async fn ask_kind(link: &dyn Link, queue: &str) -> Result<Option<QueueType>> {
        match link.look_up_queue(queue).await? {
            Lookup::Found(spec) => Ok(declared_type(&spec)),
            Lookup::Missing | Lookup::Unavailable => link.queue_type(queue).await,
        }
    }

    /// A passive declaration of a missing queue would leave an error in the broker's log.
    pub(crate) async fn exists(link: &dyn Link, queue: &str) -> Result<bool> {
        Ok(match link.look_up_queue(queue).await? {
            Lookup::Found(_) => true,
            Lookup::Missing => false,
            Lookup::Unavailable => link.inspect_queue(queue).await?.is_some(),
        })
    }

    /// Those that the management API reports, of a broker with this version.
    #[cfg(feature = "_management")]
    #[must_use]
    pub fn reported(queue: &QueueDetails, version: &str) -> Self {
        let mut arguments = queue.arguments.clone();
        arguments.insert(QUEUE_TYPE.to_owned(), queue.kind.as_str().into());
        let &QueueDetails { durable, exclusive, auto_delete, .. } = queue;
        let spec =
            QueueSpec { name: queue.name.clone(), durable, exclusive, auto_delete, arguments };
        // An empty policy is evidence only with the first statistics.
        let has_policy = queue.messages_ready.is_some() || !queue.effective_policy.is_empty();
        let policy = has_policy.then(|| queue.effective_policy.clone());
        Self { policy, ..Self::of_declaration(spec, Some(version)) }
    }

    /// Adds what the management API reports. It never overrules AMQP, because it may belong to another
    /// broker.
    #[cfg(feature = "_management")]
    pub(crate) async fn add_report(&mut self, management: &Management, queue: &str) -> Result<()> {
        let Some(details) = management.queue_with_current_policy(queue).await? else {
            return Ok(());
        };
        let Self { kind, declaration, policy, .. } = Self::reported(&details, "");
        if self.kind.is_none() || self.kind == kind {
            (self.kind, self.policy) = (kind, policy);
            self.declaration = self.declaration.take().or(declaration);
        }
        Ok(())
    }

    pub(crate) fn kind(&self) -> Option<QueueType> {
        self.kind
    }

    pub(crate) fn declaration(&self) -> Option<&QueueSpec> {
        self.declaration.as_ref()
    }

    /// `None` also if the declaration is unknown.
    pub(crate) fn argument(&self, name: &str) -> Option<&HeaderValue> {
        self.declaration()?.arguments.get(name)
    }

    /// The policy's value of a setting, and then the argument's.
    fn values(&self, argument: &str) -> impl Iterator<Item = &HeaderValue> {
        let policy = self.policy.as_ref().and_then(|all| all.get(argument.trim_prefix("x-")));
        policy.into_iter().chain(self.argument(argument))
    }

    pub(crate) fn is_auto_delete(&self) -> Option<bool> {
        Some(self.declaration()?.auto_delete)
    }

    /// Whether it has a single active consumer.
    #[must_use]
    pub fn is_single_active(&self) -> Option<bool> {
        Some(self.declaration()?.arguments.get(SINGLE_ACTIVE) == Some(&HeaderValue::Bool(true)))
    }

    /// Whether it is known to be declared like [`Queue::ordered`], so that a requeue skips nothing.
    pub(crate) fn is_ordered(&self) -> bool {
        self.kind == Some(QueueType::Quorum)
            && self.is_single_active() == Some(true)
            && self.declared_delivery_limit() >= Some(NO_DELIVERY_LIMIT)
    }

    /// The one in its arguments.
    pub(crate) fn dead_letter_exchange(&self) -> Option<&str> {
        self.argument(DEAD_LETTER_ARGUMENT)?.as_str()
    }

    pub(crate) fn dead_letter_routing_key(&self) -> Option<&str> {
        self.argument("x-dead-letter-routing-key")?.as_str()
    }

    /// Whether its messages expire with the routing key `home`.
    pub(crate) fn expires_into(&self, home: &str) -> Option<bool> {
        let expires = !self.is_auto_delete()? && self.argument("x-message-ttl").is_some();
        Some(expires && self.dead_letter_routing_key() == Some(home))
    }

    /// Whether it is known to hold a requeued message back, as it can from RabbitMQ 4.3.
    pub(crate) fn delays_requeues(&self) -> bool {
        let mode = self.values("x-delayed-retry-type").next();
        self.kind != Some(QueueType::Classic)
            && mode.is_some_and(|mode| mode.as_str() != Some("disabled"))
    }

    pub(crate) fn declared_delivery_limit(&self) -> Option<u32> {
        self.argument(DELIVERY_LIMIT)?.as_i64()?.try_into().ok()
    }

    /// The limit that the broker enforces, however high. A negative value lifts the default, but no other.
    fn enforced_limit(&self) -> Option<i64> {
        let limits = Vec::from_iter(self.values(DELIVERY_LIMIT).filter_map(HeaderValue::as_i64));
        match self.kind {
            Some(QueueType::Classic | QueueType::Stream) => None,
            _ if self.is_rabbitmq_3 => limits.into_iter().min(),
            _ if limits.is_empty() => Some(DEFAULT_DELIVERY_LIMIT),
            _ => limits.into_iter().filter(|limit| *limit >= 0).min(),
        }
    }

    /// The delivery limit that a message can reach, unless an unknown policy changes it.
    #[must_use]
    pub fn delivery_limit(&self) -> Option<i64> {
        self.enforced_limit().filter(|limit| *limit < NO_DELIVERY_LIMIT.into())
    }

    /// Whether it is known to have a delivery limit, however high.
    pub(crate) fn has_delivery_limit(&self) -> bool {
        self.policy.is_some() && self.enforced_limit().is_some()
    }

    /// Whether it is known to keep its messages however often they are requeued.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.kind.is_some() && self.policy.is_some() && self.delivery_limit().is_none()
    }

    /// Whether it drops a message that is requeued often, unless a policy prevents that. On RabbitMQ 3, it
    /// would start to with the broker's upgrade.
    pub(crate) fn may_drop_at_limit(&self) -> bool {
        let upgraded = Self { is_rabbitmq_3: false, ..self.clone() };
        self.dead_letter_exchange().is_none()
            && self.delivery_limit().or_else(|| upgraded.delivery_limit()).is_some()
    }
}

fn declared_type(spec: &QueueSpec) -> Option<QueueType> {
    match spec.arguments.get(QUEUE_TYPE)?.as_str()? {
        "classic" => Some(QueueType::Classic),
        "quorum" => Some(QueueType::Quorum),
        "stream" => Some(QueueType::Stream),
        _ => None,
    }
}

/// The declaration that acemq would have given such a queue. The broker logs an error for each difference.
fn likely(name: &str, kind: Option<QueueType>) -> QueueSpec {
    let (queue, is_classic) = (Queue::new(name), kind == Some(QueueType::Classic));
    with_dead_letters(&match delay_of(name) {
        Some((home, delay)) => {
            Queue::waiting(name, delay, (super::RETRY_EXCHANGE, home), !is_classic)
        }
        None if is_classic => queue.classic(),
        None if super::holds_failures(name) => queue.delivery_limit(NO_DELIVERY_LIMIT),
        None => queue.ordered(),
    })
}

#[cfg(test)]
impl QueueFacts {
    pub(crate) fn only_kind(kind: Option<QueueType>) -> Self {
        Self::new(kind, None, None)
    }

    pub(crate) fn with_policy(self, policy: &[(&str, HeaderValue)]) -> Self {
        let policy = policy.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        Self { policy: Some(policy.collect()), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_limit_follows_version_argument_and_policy() {
        let unlimited = i64::from(NO_DELIVERY_LIMIT);
        for (argument, policy, on_3, on_4) in [
            (None, None, None, Some(20)),
            (Some(5), None, Some(5), Some(5)),
            (Some(50), Some(5), Some(5), Some(5)),
            (Some(unlimited), None, None, None),
            (Some(unlimited), Some(5), Some(5), Some(5)),
            (None, Some(unlimited), None, None),
            (Some(-1), None, Some(-1), None),
            (Some(5), Some(-1), Some(-1), Some(5)),
        ] {
            let queue = argument
                .iter()
                .fold(Queue::new("q"), |queue, limit: &i64| queue.argument(DELIVERY_LIMIT, *limit));
            let set = Vec::from_iter(policy.map(|limit: i64| ("delivery-limit", limit.into())));
            let limit = |queue: Queue, version| {
                QueueFacts::of_declaration(queue.spec, Some(version))
                    .with_policy(&set)
                    .delivery_limit()
            };
            let limits = (limit(queue.clone(), "3.13.7"), limit(queue.clone(), "4.2.5"));
            assert_eq!(limits, (on_3, on_4), "{argument:?}, {policy:?}");
            assert_eq!(limit(queue.classic(), "4.2.5"), None);
        }
    }
}
