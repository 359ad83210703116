//! Sending management API requests and classifying their responses.
//!
//! The wording of an error changes between RabbitMQ versions, so a response is classified by its
//! status, and by further requests where that is ambiguous.

use std::{
    fmt,
    future::poll_fn,
    io,
    iter::successors,
    pin::Pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hyper::{
    Request, Response, StatusCode,
    body::{Body as _, Incoming},
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderValue},
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::{ClientConfig, RootCertStore};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use time::{OffsetDateTime, format_description::well_known::Rfc2822};
use url::Url;

use super::{address::Target, responses::User};
use crate::{
    error::{Error, ErrorKind, Result},
    security::{Credentials, Tls, line_break_advice},
};

/// The largest response in bytes: about 100,000 bindings.
const LARGEST: usize = 32 * 1024 * 1024;

#[derive(Clone)]
pub(super) struct Http {
    /// It follows no redirect and uses no proxy, either of which could receive the credentials.
    client: Arc<Client<HttpsConnector<HttpConnector>, String>>,
    base: Url,
    vhost: String,
    login: Credentials,
    timeout: Duration,
    shown: Arc<str>,
}

struct Reply {
    status: StatusCode,
    is_json: bool,
    body: Vec<u8>,
}

impl Reply {
    /// Another server's 404 is not JSON.
    fn is_not_found(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && self.is_json
    }
}

impl Http {
    /// # Errors
    /// `Config`, for TLS that cannot be set up.
    pub(super) fn new(target: &Target, tls: Option<&Tls>, timeout: Duration) -> Result<Self> {
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(client_config(target, tls)?)
            .https_or_http()
            .enable_http1()
            .build();
        let client = Client::builder(TokioExecutor::new())
            // RabbitMQ closes a connection that is idle for 5 seconds, and a proxy at any time. A
            // request that crosses the close would fail as if the broker were down.
            .pool_max_idle_per_host(0)
            .build(connector);
        Ok(Self {
            client: Arc::new(client),
            base: target.base.clone(),
            vhost: target.vhost.clone(),
            login: target.login.clone(),
            timeout,
            shown: target.to_string().into(),
        })
    }

    /// Reads a resource that must exist.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        operation: &str,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<T> {
        self.parse(operation, self.request(operation, path, query).await?).await
    }

    /// Reads a resource of the virtual host that may be missing.
    pub(super) async fn find<T: DeserializeOwned>(
        &self,
        operation: &str,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<Option<T>> {
        let reply = self.request(operation, path, query).await?;
        if !reply.is_not_found() {
            return self.parse(operation, reply).await.map(Some);
        }
        // A missing or forbidden virtual host gets the same 404. Every other has this exchange.
        let path = ["exchanges", &self.vhost, "amq.default"];
        let IgnoredAny = self.get(operation, &path, &[("disable_stats", "true")]).await?;
        Ok(None)
    }

    /// Reads a page after the first. `None` if the list has become too short to have it, which is
    /// the only fault of a request that was valid for the first page.
    pub(super) async fn later_page<T: DeserializeOwned>(
        &self,
        operation: &str,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<Option<T>> {
        let reply = self.request(operation, path, query).await?;
        if reply.status == StatusCode::BAD_REQUEST && reply.is_json {
            return Ok(None);
        }
        self.parse(operation, reply).await.map(Some)
    }

    /// Sends a request within the timeout.
    async fn request(
        &self,
        operation: &str,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<Reply> {
        let url = self.url(operation, path, query)?;
        self.with_timeout(operation, self.read(operation, url)).await
    }

    async fn parse<T: DeserializeOwned>(&self, operation: &str, reply: Reply) -> Result<T> {
        if reply.is_not_found() || reply.status == StatusCode::UNAUTHORIZED {
            let user = self.user(operation).await?;
            return Err(self.denied(operation, &reply, user.as_ref()));
        }
        let Reply { status, is_json, body } = reply;
        if !status.is_success() {
            return Err(self.refused(operation, status, &ErrorBody::of(&body)));
        }
        serde_json::from_slice(&body).map_err(|error| {
            if !is_json || error.is_syntax() {
                return self.foreign(operation, status);
            }
            let why = format!("unexpected response format: {error}");
            self.error(ErrorKind::Decode, operation, &why).with_quoted_source(error)
        })
    }

    /// `None` if the API does not let this user log in.
    async fn user(&self, operation: &str) -> Result<Option<User>> {
        let Reply { status, body, .. } = self.request(operation, &["whoami"], &[]).await?;
        if status.is_server_error() {
            return Err(self.refused(operation, status, &ErrorBody::of(&body)));
        }
        Ok(serde_json::from_slice(&body).ok().filter(|_| status.is_success()))
    }

    /// The `Date` header of the response, whatever its status.
    pub(super) async fn date(&self, operation: &str, path: &[&str]) -> Result<Option<SystemTime>> {
        let response = self
            .with_timeout(operation, self.send(operation, self.url(operation, path, &[])?))
            .await?;
        let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
        Ok(date.and_then(|date| OffsetDateTime::parse(date, &Rfc2822).ok()).map(SystemTime::from))
    }

    async fn with_timeout<T>(
        &self,
        operation: &str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        tokio::time::timeout(self.timeout, work).await.unwrap_or_else(|_| {
            let why = format!("no response within {:?}", self.timeout);
            Err(self.error(ErrorKind::Timeout, operation, &why))
        })
    }

    fn url(&self, operation: &str, path: &[&str], query: &[(&str, &str)]) -> Result<Url> {
        // These are relative path segments, even if percent-encoded.
        if let Some(name) = path.iter().find(|part| matches!(**part, "." | "..")) {
            let why = format!("the name {name:?} cannot be used in a URL");
            return Err(self.error(ErrorKind::Unsupported, operation, &why));
        }
        let mut url = self.base.clone();
        let mut text = format!("{}/api", url.path().trim_end_matches('/'));
        for part in path {
            text.push('/');
            text.extend(utf8_percent_encode(part, NON_ALPHANUMERIC));
        }
        url.set_path(&text);
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        Ok(url)
    }

    fn get_request(&self, url: &Url) -> hyper::http::Result<Request<String>> {
        let login = format!("{}:{}", self.login.user().unwrap_or_default(), self.login.password());
        let mut authorization = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(login)))?;
        authorization.set_sensitive(true);
        let request = Request::get(url.as_str()).header(AUTHORIZATION, authorization);
        request.header(ACCEPT, "*/*").body(String::new())
    }

    async fn send(&self, operation: &str, url: Url) -> Result<Response<Incoming>> {
        let request = self.get_request(&url).map_err(|error| {
            self.error(ErrorKind::Config, operation, &format!("invalid request: {error}"))
        })?;
        let response = self.client.request(request).await;
        response.map_err(|error| self.failed(operation, error.is_connect(), error))
    }

    async fn read(&self, operation: &str, url: Url) -> Result<Reply> {
        let mut response = self.send(operation, url).await?;
        let status = response.status();
        let is_json = is_json(&response);
        let mut body = Vec::new();
        while let Some(frame) =
            poll_fn(|context| Pin::new(response.body_mut()).poll_frame(context)).await
        {
            let frame = frame.map_err(|error| self.failed(operation, false, error))?;
            let Ok(chunk) = frame.into_data() else { continue };
            if body.len() + chunk.len() > LARGEST {
                let why = format!("the response is larger than {LARGEST} bytes");
                return Err(self.error(ErrorKind::TooLarge, operation, &why));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Reply { status, is_json, body })
    }

    /// The error for a 401 or a 404. Each has several causes, which only the `user` tells apart.
    fn denied(&self, operation: &str, reply: &Reply, user: Option<&User>) -> Error {
        let reason = ErrorBody::of(&reply.body).shown();
        let is_administrator = |user: &User| user.tags.iter().any(|tag| tag == "administrator");
        let (kind, why) = match user {
            // An administrator has access to every virtual host.
            _ if reply.is_not_found() && user.is_none_or(is_administrator) => {
                (ErrorKind::NotFound, "no such virtual host, or it has not started yet".to_owned())
            }
            _ if reply.is_not_found() => (
                ErrorKind::Refused,
                "the virtual host does not exist, or the user has no access to it; check its name, \
                 and grant access with `rabbitmqctl set_permissions`"
                    .to_owned(),
            ),
            Some(_) => (
                ErrorKind::Refused,
                format!(
                    "{reason}; give the user the tag (`rabbitmqctl set_user_tags`) or access to the \
                     virtual host"
                ),
            ),
            // Only the wording tells a user without any tag from a wrong password. If it changes,
            // the advice below covers both.
            None if reason == "Not management user" => (
                ErrorKind::Refused,
                format!("{reason}; give the user the tag (`rabbitmqctl set_user_tags`)"),
            ),
            None => {
                let advice = line_break_advice(self.login.password())
                    .unwrap_or("check the user and password, and that the user has a management tag");
                (ErrorKind::Authentication, format!("authentication failed ({reason}); {advice}"))
            }
        };
        self.error(kind, operation, &why)
    }

    /// The error for any other unsuccessful status.
    fn refused(&self, operation: &str, status: StatusCode, body: &ErrorBody) -> Error {
        let reason = body.shown();
        match status.as_u16() {
            403 => {
                self.error(ErrorKind::Refused, operation, &format!("access was refused: {reason}"))
            }
            500..=599 => self.error(
                ErrorKind::Connect,
                operation,
                &format!("the node is not ready: {status}, {reason}"),
            ),
            _ if body.error.is_empty() => self.foreign(operation, status),
            _ => self.error(ErrorKind::Unsupported, operation, &format!("{status}: {reason}")),
        }
    }

    fn foreign(&self, operation: &str, status: StatusCode) -> Error {
        let why = format!(
            "the response ({status}) is not from RabbitMQ's management API; check the URL and \
             port, usually 15672, and add ?path_prefix=/PREFIX if the broker has one"
        );
        self.error(ErrorKind::Config, operation, &why)
    }

    /// The error for a request that got no response.
    fn failed(
        &self,
        operation: &str,
        is_connect: bool,
        error: impl std::error::Error + Send + Sync + 'static,
    ) -> Error {
        let causes = || successors(error.source(), |&cause| cause.source());
        let last = causes().last().map_or_else(|| error.to_string(), ToString::to_string);
        let (kind, advice) = if causes().any(is_of_tls) {
            let advice = "; set the CA with ManagementBuilder::tls, and use the host name from the \
             certificate";
            (ErrorKind::Tls, advice)
        } else if is_connect {
            (
                ErrorKind::Connect,
                "; check the port and that the plugin rabbitmq_management is enabled",
            )
        } else {
            (ErrorKind::Lost, "")
        };
        self.error(kind, operation, &format!("{last}{advice}")).with_quoted_source(error)
    }

    fn error(&self, kind: ErrorKind, operation: &str, why: &str) -> Error {
        Error::new(kind, format!("cannot {operation} at {self}: {why}"))
    }
}

/// Without the password.
impl fmt::Display for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

/// The body of an error response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorBody {
    error: String,
    reason: String,
}

impl ErrorBody {
    fn of(body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_default()
    }

    fn shown(&self) -> String {
        let reason = if self.reason.is_empty() { "no reason given" } else { &*self.reason };
        reason.chars().take(200).collect()
    }
}

fn is_json(response: &Response<Incoming>) -> bool {
    let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    kind.is_some_and(|kind| kind.starts_with("application/json"))
}

/// Whether this is a TLS error, possibly wrapped in I/O errors.
fn is_of_tls(cause: &(dyn std::error::Error + 'static)) -> bool {
    let inner = |error: &io::Error| error.get_ref().is_some_and(|inner| is_of_tls(inner));
    cause.is::<rustls::Error>() || cause.downcast_ref().is_some_and(inner)
}

/// The TLS configuration. For `http` it is unused, and trusts no CA.
fn client_config(target: &Target, set: Option<&Tls>) -> Result<ClientConfig> {
    let refuse = |why: &str| {
        let text = format!("cannot create a client for {target}: {why}");
        Err(Error::new(ErrorKind::Config, text))
    };
    if target.tls.is_some() && set.is_some() {
        return refuse("TLS is set both in the URL and by ManagementBuilder::tls; choose one");
    }
    let tls = set.or(target.tls.as_ref());
    if !target.is_encrypted() {
        if tls.is_some_and(|tls| !tls.is_disabled()) {
            return refuse("TLS is set, but the URL is http; use https");
        }
        return ClientConfig::builder_with_provider(Tls::provider())
            .with_safe_default_protocol_versions()
            .map(|builder| {
                builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth()
            })
            .map_err(|error| Error::new(ErrorKind::Config, error.to_string()));
    }
    let default = Tls::required();
    let tls = tls.unwrap_or(&default);
    tls.check()?;
    if tls.is_disabled() {
        return refuse("TLS is disabled, but the URL is https");
    }
    if tls.has_server_name() {
        return refuse("Tls::server_name is not supported; use the host name from the certificate");
    }
    if tls.verifies_nothing() {
        tracing::warn!("the certificate of the management API at {target} is not verified");
    }
    tls.client_config()
}
