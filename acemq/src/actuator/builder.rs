//! The actuator builder.

use std::{fmt, net::SocketAddr, sync::Arc};

use axum::Router;

use super::{
    Actuator, Prometheus,
    info::Application,
    routes::{self, Render},
};
use crate::{connection::Client, error::Result};

/// Configures an [`Actuator`]. Finish with [`serve`](Self::serve) or [`serve_at`](Self::serve_at)
/// for a standalone server, or [`router`](Self::router) to embed the endpoints.
#[must_use = "nothing is served before `serve`, `serve_at` or `router`"]
pub struct ActuatorBuilder {
    pub(super) client: Client,
    pub(super) others: Vec<Client>,
    pub(super) application: Option<Application>,
    pub(super) render: Option<Render>,
    pub(super) ready_without_broker: bool,
}

impl ActuatorBuilder {
    pub(super) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            others: Vec::new(),
            application: None,
            render: None,
            ready_without_broker: false,
        }
    }

    /// Includes another client in health, readiness and liveness. The worst status wins. Use
    /// [`client_name`](crate::Connect::client_name) to distinguish their connections.
    pub fn also(mut self, client: &Client) -> Self {
        self.others.push(client.clone());
        self
    }

    /// Makes `/acemq-health/readiness` report [`Client::is_ready_without_broker`], for an HTTP
    /// service with an outbox. By default it reports [`Client::is_ready`].
    pub fn ready_without_broker(mut self) -> Self {
        self.ready_without_broker = true;
        self
    }

    /// Sets the application name and version in `/acemq-info`. Omitted by default.
    pub fn application(mut self, name: impl Into<String>, version: impl Into<String>) -> Self {
        self.application = Some(Application { name: name.into(), version: version.into() });
        self
    }

    /// Serves this recorder's metrics. The actuator installs no recorder itself: without this or
    /// [`metrics_with`](Self::metrics_with), `/acemq-metrics` returns 404 with an explanation.
    pub fn metrics(self, recorder: Prometheus) -> Self {
        self.metrics_with(move || recorder.render())
    }

    /// Serves the Prometheus text returned by `render`, for applications that manage their own
    /// recorder and its upkeep. Calls are serialized and may block. A panic returns 500.
    pub fn metrics_with(mut self, render: impl Fn() -> String + Send + Sync + 'static) -> Self {
        if !self.client.meters().had_recorder {
            tracing::warn!(
                "the client was created before a metrics recorder was installed, so its gauges can \
                 be missing or wrong; install the recorder before `connect`, from a crate that uses \
                 `metrics` 0.25"
            );
        }
        self.render = Some(Arc::new(render));
        self
    }

    /// Returns the endpoints as an axum 0.8 router to merge or nest. It has no fallback and spawns
    /// no task. Your server is responsible for timeouts and access control.
    ///
    /// ```
    /// use acemq::actuator::Actuator;
    /// use axum::{Router, routing::get};
    ///
    /// let mq = acemq::connect_lazy("memory://actuator-router-example")?;
    /// let app: Router = Router::new()
    ///     .route("/", get(|| async { "the shop" }))
    ///     .merge(Actuator::builder(&mq).router());
    /// # drop(app);
    /// # Ok::<_, acemq::Error>(())
    /// ```
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        routes::router(self)
    }

    /// Starts a server on the loopback address [`Actuator::DEFAULT_ADDRESS`].
    ///
    /// # Errors
    /// See [`serve_at`](Self::serve_at).
    pub async fn serve(self) -> Result<Actuator> {
        self.serve_at(Actuator::DEFAULT_ADDRESS).await
    }

    /// Starts a server on `address`, such as `([0, 0, 0, 0], 9464)` in a container. Port 0 picks a
    /// free port: see [`Actuator::address`]. There is no TLS or authentication, so anyone who can
    /// connect can read queue names and failure reasons.
    ///
    /// # Errors
    /// [`Config`](crate::ErrorKind::Config) if the port is in use or not permitted, or the address
    /// is not local.
    ///
    /// # Cancellation
    /// Dropping the future leaves nothing running.
    pub async fn serve_at(self, address: impl Into<SocketAddr>) -> Result<Actuator> {
        Actuator::start(address.into(), self.router().fallback(routes::not_found)).await
    }
}

impl fmt::Debug for ActuatorBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActuatorBuilder")
            .field("client", &self.client)
            .field("application", &self.application)
            .finish_non_exhaustive()
    }
}
