//! A running `webhooks`, and a client for its routes.

use std::ops::Range;

use serde_json::{Value, json};
use testkit::eventually;

use super::{Endpoint, SOON};
use crate::support::Service;

/// Dropping it sends SIGKILL.
pub(super) struct Replica(Service);

impl Replica {
    /// Returns once it consumes and serves.
    pub(super) async fn start(broker: &str, database: &str, flags: &[&str]) -> Self {
        let servers = ["--broker", broker, "--database", database];
        Self(Service::start("webhooks", &[&servers, flags].concat()).await)
    }

    pub(super) async fn register(&self, id: &str, endpoint: &Endpoint, max_in_flight: usize) {
        let settings = json!({"url": endpoint.url, "max_in_flight": max_in_flight});
        assert_eq!(self.request("PUT", id, &settings).await.0, 204);
    }

    pub(super) async fn register_ordered(&self, id: &str, endpoint: &Endpoint) {
        let settings = json!({"url": endpoint.url, "max_in_flight": 1, "ordered": true});
        assert_eq!(self.request("PUT", id, &settings).await.0, 204);
    }

    pub(super) async fn send(&self, id: &str, events: Range<usize>) {
        let events = json!(Vec::from_iter(events));
        assert_eq!(self.request("POST", &format!("{id}/events"), &events).await.0, 202);
    }

    pub(super) async fn redeliver(&self, id: &str) {
        assert_eq!(self.request("POST", &format!("{id}/redeliver"), &Value::Null).await.0, 202);
    }

    pub(super) async fn status(&self, id: &str) -> Value {
        serde_json::from_str(&self.request("GET", id, &Value::Null).await.1).expect("a status")
    }

    /// Waits until a field of the endpoint's status has this value.
    pub(super) async fn wait_for(&self, id: &str, field: &str, value: impl Into<Value>) {
        let value = value.into();
        let what = format!("{id} has {field} {value}");
        eventually(&what, SOON, async || self.status(id).await[field] == value).await;
    }

    /// Returns the response's status and body. `path` is below `/endpoints/`.
    pub(super) async fn request(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.0.request(method, &format!("/endpoints/{path}"), &body).await
    }

    pub(super) async fn shut_down(self) {
        self.0.shut_down().await;
    }
}
