//! The `/acemq-health` response.

use std::sync::Arc;

use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, join_all},
};
use serde::{Serialize, Serializer};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::coalesced::Coalesced;
use crate::{
    connection::Client,
    health::{HealthComponent, HealthStatus},
    runtime::ComponentKind,
};

/// Runs health and readiness checks. Concurrent requests share one.
pub(super) struct Checker {
    clients: Arc<[Client]>,
    health: Coalesced<Arc<Report>>,
    readiness: Coalesced<bool>,
}

impl Checker {
    pub(super) fn new(clients: Arc<[Client]>) -> Self {
        Self { clients, health: Coalesced::new(), readiness: Coalesced::new() }
    }

    pub(super) fn clients(&self) -> &[Client] {
        &self.clients
    }

    pub(super) fn check(&self) -> Shared<BoxFuture<'static, Arc<Report>>> {
        self.health.run(Report::of(Arc::clone(&self.clients)).map(Arc::new))
    }

    /// Separate from the health check, which would wait for a broker that does not respond.
    pub(super) async fn is_ready_without_broker(&self) -> bool {
        let has_checks = self.clients.iter().any(|client| !client.checks().is_empty());
        self.clients.iter().for_each(|client| client.warn_about_readiness(has_checks));
        let clients = Arc::clone(&self.clients);
        let check = async move {
            !join_all(clients.iter().map(Client::passes_checks)).await.contains(&false)
        };
        self.readiness.run(check).await
    }
}

#[derive(Serialize)]
pub(super) struct Report {
    #[serde(serialize_with = "status")]
    pub(super) status: HealthStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
    checked: Option<String>,
    parts: Parts,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Parts {
    consumers: usize,
    /// Null if unknown because a connection is down.
    blocked: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked_reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    round_trip_millis: Option<u128>,
    components: Vec<Component>,
}

#[derive(Serialize)]
struct Component {
    kind: &'static str,
    name: String,
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

impl Report {
    async fn of(clients: Arc<[Client]>) -> Self {
        let all = join_all(clients.iter().map(Client::health)).await;
        let status = all.iter().map(|health| health.status).max().unwrap_or(HealthStatus::Up);
        let checked = all.iter().map(|health| health.checked_at).max();
        let components: Vec<_> = all.into_iter().flat_map(|health| health.components).collect();
        Self {
            status,
            detail: detail(&components),
            checked: checked.and_then(|time| OffsetDateTime::from(time).format(&Rfc3339).ok()),
            parts: Parts::of(components, clients.iter().find_map(Client::blocked_reason)),
        }
    }
}

impl Parts {
    fn of(components: Vec<HealthComponent>, blocked_reason: Option<String>) -> Self {
        use ComponentKind::{Consumer, ConsumerGroup, StreamConsumer};
        let consumes = |component: &&HealthComponent| {
            matches!(component.kind, Consumer | ConsumerGroup | StreamConsumer)
        };
        let is_connected =
            connections(&components).all(|connection| connection.status == HealthStatus::Up);
        let is_blocked = blocked_reason.is_some();
        let slowest = components.iter().filter_map(|component| component.round_trip).max();
        Self {
            consumers: components.iter().filter(consumes).count(),
            blocked: (is_blocked || is_connected).then_some(is_blocked),
            blocked_reason,
            round_trip_millis: slowest.map(|round_trip| round_trip.as_millis()),
            components: components.into_iter().map(Component::from).collect(),
        }
    }
}

impl From<HealthComponent> for Component {
    fn from(HealthComponent { kind, name, status, detail, .. }: HealthComponent) -> Self {
        Self { kind: kind.as_str(), name, status: status.as_str(), detail }
    }
}

/// Lists the components that are not up. If all are up, returns a connection's detail, such as the
/// reason that it is blocked.
fn detail(components: &[HealthComponent]) -> Option<String> {
    let unhealthy = components.iter().filter(|component| component.status != HealthStatus::Up);
    let unhealthy: Vec<_> = unhealthy.map(ToString::to_string).collect();
    match unhealthy.is_empty() {
        true => connections(components).find_map(|connection| connection.detail.clone()),
        false => Some(unhealthy.join("; ")),
    }
}

fn connections(components: &[HealthComponent]) -> impl Iterator<Item = &HealthComponent> {
    components.iter().filter(|component| component.kind == ComponentKind::Connection)
}

fn status<S: Serializer>(status: &HealthStatus, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(status)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::{Error, testing::MemoryBroker};

    #[tokio::test]
    async fn concurrent_health_requests_share_one_check() {
        let mq = crate::connect(MemoryBroker::new().url()).await.unwrap();
        let asked = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&asked);
        mq.health_check("database", move || {
            counter.fetch_add(1, Ordering::SeqCst);
            async { Ok::<_, Error>(()) }
        });
        let checker = Checker::new([mq].into());
        let _slow_to_fetch_its_result = checker.check();
        join_all((0..20).map(|_| checker.check())).await;
        assert_eq!(asked.load(Ordering::SeqCst), 1);
        checker.check().await;
        assert_eq!(asked.load(Ordering::SeqCst), 2);
    }
}
