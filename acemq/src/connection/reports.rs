//! The reports of components and application checks, and the task that samples them for metrics.

mod backlog;

use std::{
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{
    FutureExt as _,
    future::{join, join_all},
};
use tokio::{
    runtime::Handle,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Client, ConnectionState, HealthCheck, Inner};
use crate::{
    runtime::{ComponentKind, Condition, Report},
    telemetry::{ComponentGauges, SAMPLE_INTERVAL, is_recording},
};

/// The timeout of each application check. Checks run concurrently, so it also bounds them all.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl Client {
    pub(crate) fn reports(&self) -> Vec<Report> {
        self.components().iter().filter_map(|component| component.report()).collect()
    }

    /// Runs the application checks. The future does not keep the client alive.
    pub(crate) fn run_checks(&self) -> impl Future<Output = Vec<Report>> + Send + use<> {
        join_all(self.checks().into_iter().map(|(name, check)| run_check(name, check).boxed()))
    }

    /// Starts the task behind `acemq.components` and `acemq.consume.backlog`, once there is a recorder
    /// and a runtime. Without a recorder there is no timer either, which would advance a test's paused clock.
    pub(crate) fn sample_health(&self) {
        if is_recording()
            && let Ok(runtime) = Handle::try_current()
        {
            self.0
                .health_sampler
                .get_or_init(|| AbortOnDropHandle::new(runtime.spawn(self.sample_until_closed())));
        }
    }

    /// Leaves out a graceful shutdown, which must fire no alert however long it drains. If `close`
    /// is dropped, the components are sampled again.
    fn sample_until_closed(&self) -> impl Future<Output = ()> + Send + use<> {
        let client = Arc::downgrade(&self.0);
        let closing = self.closing_token();
        let close_ended = self.close_ended_token();
        let mut connection = self.consuming();
        async move {
            let sampling = join(sample(client.clone()), backlog::sample(client.clone()));
            closing.run_until_cancelled(sampling).await;
            close_ended.cancelled().await;
            tokio::select! {
                biased;
                () = connection.wait_for(|state| *state == ConnectionState::Closed) => {}
                () = sample(client) => {}
            }
        }
    }
}

async fn sample(client: Weak<Inner>) {
    let mut gauges = ComponentGauges::new();
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let Some(client) = client.upgrade().map(Client) else { return };
        let mut reports = client.connection_reports().await;
        reports.extend(client.reports());
        let checks = client.run_checks();
        drop(client);
        reports.extend(checks.await);
        gauges.set(reports);
    }
}

/// Runs an application check with a timeout, and catches its panics.
async fn run_check(name: Arc<str>, check: HealthCheck) -> Report {
    let running = AssertUnwindSafe(async { check().await }).catch_unwind();
    let condition = match timeout(CHECK_TIMEOUT, running).await {
        Ok(Ok(Ok(()))) => Condition::Up(None),
        Ok(Ok(Err(error))) => Condition::Down(error.to_string()),
        Ok(Err(_)) => Condition::Down("it panicked".to_owned()),
        Err(_) => Condition::Down(format!("no answer within {CHECK_TIMEOUT:?}")),
    };
    Report::new(ComponentKind::Check, &name, condition)
}
