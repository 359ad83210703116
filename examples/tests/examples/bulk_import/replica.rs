//! A running `bulk_import`, and a client for its routes.

use serde_json::Value;
use testkit::eventually;

use super::{Api, SOON};
use crate::support::Service;

/// Dropping it sends SIGKILL.
pub(super) struct Replica(pub(super) Service);

impl Replica {
    /// Returns once it consumes and serves.
    pub(super) async fn start(broker: &str, database: &str, api: &Api, flags: &[&str]) -> Self {
        let servers = ["--broker", broker, "--database", database, "--api", &api.address];
        Self(Service::start("bulk_import", &[&servers, flags].concat()).await)
    }

    /// Uploads the lines `{document} 1`, `{document} 2` and so on.
    pub(super) async fn upload(&self, tenant: &str, document: &str, lines: usize) -> i64 {
        let text = Vec::from_iter((1..=lines).map(|line| format!("{document} {line}"))).join("\n");
        let path = format!("/tenants/{tenant}/documents/{document}");
        self.json("PUT", &path, &text).await["import"].as_i64().expect("an id")
    }

    pub(super) async fn cancel(&self, import: i64) -> Value {
        self.json("DELETE", &format!("/imports/{import}"), "").await
    }

    pub(super) async fn progress(&self, import: i64) -> Value {
        self.json("GET", &format!("/imports/{import}"), "").await
    }

    /// Waits until a field of the import's progress has this value.
    pub(super) async fn wait_for(&self, import: i64, field: &str, value: impl Into<Value>) {
        let value = value.into();
        let what = format!("import {import} has {field} {value}");
        eventually(&what, SOON, async || self.progress(import).await[field] == value).await;
    }

    async fn json(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, body) = self.0.request(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {body}");
        serde_json::from_str(&body).expect("JSON")
    }
}
