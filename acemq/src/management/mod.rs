//! A read-only client for RabbitMQ's management HTTP API.
//!
//! The API reports what AMQP cannot: queue lists, bindings, policies, alarms, consumers and
//! permissions. Enable it with `rabbitmq-plugins enable rabbitmq_management`; it usually listens on
//! port 15672. The library contacts it only through a [`Management`] that you create, for example
//! for [`Client::plan_with`](crate::Client::plan_with).
//!
//! ```
//! # async fn example() -> acemq::Result<()> {
//! use acemq::management::Management;
//!
//! let management = Management::at("http://ada:secret@rabbit.internal:15672/shop").build()?;
//! let cluster = management.cluster().await?;
//! println!("{} runs RabbitMQ {}", cluster.name, cluster.version);
//! for queue in management.queues().await? {
//!     println!("{} ({}): {:?} ready", queue.name, queue.kind, queue.messages_ready);
//! }
//! # Ok(()) }
//! ```

mod address;
mod http;
mod json;
mod progress;
mod responses;
mod routes;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    time::{Duration, SystemTime},
};

use serde::Deserialize;

pub use self::responses::{
    Binding, Cluster, Consumer, ExchangeBinding, ExchangeDetails, Node, Permissions, QueueDetails,
    User,
};
#[doc(hidden)]
pub use self::routes::Routes;
use self::{address::Target, http::Http};
#[cfg(doc)]
use crate::error::ErrorKind;
use crate::{
    error::Result,
    security::{Credentials, Tls},
};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The largest page size that the API accepts.
const PAGE: usize = 500;

/// The fields to request when listing queues, which saves the broker from collecting the others.
const COLUMNS: &str = "name,type,durable,auto_delete,exclusive,state,arguments,policy,operator_policy,\
                       effective_policy_definition,messages_ready,messages_unacknowledged,consumers,\
                       members,online,messages";

/// A read-only management API client. Create it with [`at`](Self::at) or [`beside`](Self::beside).
///
/// The client reuses connections and is cheap to clone. Each request is bounded by the
/// [`timeout`](ManagementBuilder::timeout), and each response by 32 MiB. `HTTP_PROXY` is ignored.
///
/// # Errors
/// Errors name the URL without the password.
///
/// | kind | cause |
/// |---|---|
/// | [`Connect`](ErrorKind::Connect) | connection failed, or the node is not ready. Transient |
/// | [`Timeout`](ErrorKind::Timeout), [`Lost`](ErrorKind::Lost) | no response in time, or connection lost. Transient |
/// | [`Tls`](ErrorKind::Tls) | certificate verification failed |
/// | [`Authentication`](ErrorKind::Authentication) | wrong user or password |
/// | [`Refused`](ErrorKind::Refused) | the user lacks the tag (`management`, `monitoring`, `administrator`) or access to the virtual host |
/// | [`NotFound`](ErrorKind::NotFound) | no such virtual host. Only an `administrator` is told so, and other users get `Refused` |
/// | [`Config`](ErrorKind::Config) | the server is not a management API |
/// | [`TooLarge`](ErrorKind::TooLarge) | the response exceeds the size limit |
/// | [`Decode`](ErrorKind::Decode) | the response format is not that of RabbitMQ 3.10 to 4 |
///
/// # Cancellation
/// Dropping a call's future cancels the request.
#[derive(Clone)]
pub struct Management {
    http: Http,
    vhost: String,
    user: String,
}

/// Configures a [`Management`] client.
#[derive(Debug)]
#[must_use = "call `build` to create the client"]
pub struct ManagementBuilder {
    target: Result<Target>,
    tls: Option<Tls>,
    timeout: Duration,
}

impl ManagementBuilder {
    /// Sets the TLS options for an `https://` URL. By default the system's CAs are trusted.
    /// [`server_name`](Tls::server_name) is not supported: use the host name from the certificate.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Overrides the credentials in the URL.
    pub fn credentials(mut self, credentials: &Credentials) -> Self {
        self.target = self.target.and_then(|target| target.with_login(credentials));
        self
    }

    /// Sets the timeout per request, from connecting to the end of the response. Default 10 s.
    /// Listing queues takes one request per 500 queues.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Creates the client without sending a request.
    ///
    /// # Errors
    /// [`ErrorKind::Config`] for an invalid URL, an unreadable TLS file or conflicting settings.
    pub fn build(self) -> Result<Management> {
        let target = self.target?;
        let http = Http::new(&target, self.tls.as_ref(), self.timeout)?;
        let user = target.login.user().unwrap_or_default().to_owned();
        Ok(Management { http, vhost: target.vhost, user })
    }
}

impl Management {
    /// Uses the API at `http[s]://[user[:password]@]host[:port][/vhost]`.
    ///
    /// User, password and virtual host may be percent-encoded, as for
    /// [`connect`](crate::connect()). They default to `guest`, `guest` and `/`. The port defaults
    /// to 80, or 443 for `https`; RabbitMQ normally listens on 15672 or 15671.
    ///
    /// If the broker sets `management.path_prefix`, append it as `?path_prefix=/rabbitmq`.
    pub fn at(url: impl AsRef<str>) -> ManagementBuilder {
        ManagementBuilder { target: Target::parse(url.as_ref()), tls: None, timeout: TIMEOUT }
    }

    /// Derives the API URL from a broker URL, keeping its host, credentials, virtual host and TLS
    /// options. Assumes RabbitMQ's default ports: `http` on 15672 for `amqp`, `https` on 15671 for
    /// `amqps`.
    ///
    /// ```
    /// use acemq::management::Management;
    ///
    /// let management = Management::beside("amqp://ada:secret@rabbit.internal/shop").build()?;
    /// assert_eq!(format!("{management}"), "http://ada@rabbit.internal:15672/shop");
    /// # Ok::<_, acemq::Error>(())
    /// ```
    pub fn beside(address: impl AsRef<str>) -> ManagementBuilder {
        ManagementBuilder { target: Target::beside(address.as_ref()), tls: None, timeout: TIMEOUT }
    }

    /// The virtual host whose objects are read.
    #[must_use]
    pub fn virtual_host(&self) -> &str {
        &self.vhost
    }

    /// Returns the cluster's name and version.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn cluster(&self) -> Result<Cluster> {
        self.http.get("read the cluster overview", &["overview"], &[]).await
    }

    /// Returns the cluster's nodes and their alarms. Requires the `monitoring` tag.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn nodes(&self) -> Result<Vec<Node>> {
        self.http.get("read the nodes", &["nodes"], &[]).await
    }

    /// Returns the responding node's time in whole seconds, up to 2 s behind. `None` if the
    /// response has no `Date` header.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn time(&self) -> Result<Option<SystemTime>> {
        self.http.date("read the broker's clock", &["whoami"]).await
    }

    /// Returns the authenticated user.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn user(&self) -> Result<User> {
        self.http.get("read the current user", &["whoami"], &[]).await
    }

    /// Returns the user's permissions in the virtual host, if any. Requires the `administrator`
    /// tag.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn permissions(&self) -> Result<Option<Permissions>> {
        let path = ["permissions", &self.vhost, &self.user];
        self.http.find("read the user's permissions", &path, &[]).await
    }

    /// Returns the virtual host's queues sorted by name, fetching 500 per request. Queues may be
    /// missed if any are created or deleted between requests.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn queues(&self) -> Result<Vec<QueueDetails>> {
        self.queues_in_pages_of(PAGE, &[]).await
    }

    /// Like [`queues`](Self::queues), but asks each queue for its message counts instead of reading
    /// the broker's statistics, so it also works if those are disabled.
    ///
    /// Counts of classic queues are current; those of quorum queues lag by about 5 s. Consumer counts
    /// and policy definitions may be missing.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn queue_totals(&self) -> Result<Vec<QueueDetails>> {
        let totals = [("disable_stats", "true"), ("enable_queue_totals", "true")];
        self.queues_in_pages_of(PAGE, &totals).await
    }

    async fn queues_in_pages_of(
        &self,
        size: usize,
        options: &[(&str, &str)],
    ) -> Result<Vec<QueueDetails>> {
        #[derive(Deserialize)]
        struct Page {
            items: Vec<QueueDetails>,
            page_count: usize,
        }
        let mut queues: Vec<QueueDetails> = Vec::new();
        let size = size.to_string();
        for number in 1.. {
            let page = number.to_string();
            let query =
                [("page", &*page), ("page_size", &*size), ("sort", "name"), ("columns", COLUMNS)];
            let query = [&query[..], options].concat();
            let operation = "read the queues";
            let path = ["queues", &self.vhost];
            let page: Option<Page> = match number {
                1 => Some(self.http.get(operation, &path, &query).await?),
                _ => self.http.later_page(operation, &path, &query).await?,
            };
            // Queues were deleted since the previous page.
            let Some(page) = page else { break };
            let is_last = page.items.is_empty() || number >= page.page_count;
            queues.extend(page.items);
            if is_last {
                break;
            }
        }
        // A queue that moved to the next page is read twice.
        queues.dedup_by(|one, other| one.name == other.name);
        Ok(queues)
    }

    /// Returns a queue, or `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn queue(&self, name: &str) -> Result<Option<QueueDetails>> {
        let operation = format!("read queue \"{name}\"");
        self.http.find(&operation, &["queues", &self.vhost, name], &[]).await
    }

    /// Like [`queue`](Self::queue). Its statistics lag, and a new queue has none, so this also asks the
    /// queue itself for its policy. A quorum queue of RabbitMQ 4.3 answers that.
    pub(crate) async fn queue_with_current_policy(
        &self,
        name: &str,
    ) -> Result<Option<QueueDetails>> {
        let (operation, path) = (format!("read queue \"{name}\""), ["queues", &self.vhost, name]);
        let current =
            self.http.find::<QueueDetails>(&operation, &path, &[("disable_stats", "true")]);
        let (mut queue, current) = tokio::try_join!(self.queue(name), current)?;
        if let (Some(queue), Some(current)) = (&mut queue, current)
            && !current.effective_policy.is_empty()
        {
            queue.effective_policy = current.effective_policy;
        }
        Ok(queue)
    }

    /// Lists the exchanges of the virtual host, including the default and `amq.*` ones.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn exchanges(&self) -> Result<Vec<ExchangeDetails>> {
        let query = [("disable_stats", "true")];
        self.http.get("read the exchanges", &["exchanges", &self.vhost], &query).await
    }

    /// Returns an exchange, or `None` if it does not exist.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn exchange(&self, name: &str) -> Result<Option<ExchangeDetails>> {
        let operation = format!("read exchange \"{name}\"");
        self.http.find(&operation, &["exchanges", &self.vhost, name], &[]).await
    }

    /// Returns a queue's bindings, except the implicit one to the default exchange. Empty if the
    /// queue does not exist.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn bindings_of(&self, queue: &str) -> Result<Vec<Binding>> {
        let operation = format!("read the bindings of queue \"{queue}\"");
        let path = ["queues", &self.vhost, queue, "bindings"];
        let bindings: Option<Vec<Binding>> = self.http.find(&operation, &path, &[]).await?;
        let mut bindings = bindings.unwrap_or_default();
        bindings.retain(|binding| !binding.exchange.is_empty());
        Ok(bindings)
    }

    /// Returns the exchange-to-exchange bindings that lead to `destination`. Empty if it does not
    /// exist.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn exchange_bindings_of(&self, destination: &str) -> Result<Vec<ExchangeBinding>> {
        let operation = format!("read the bindings of exchange \"{destination}\"");
        let path = ["exchanges", &self.vhost, destination, "bindings", "destination"];
        Ok(self.http.find(&operation, &path, &[]).await?.unwrap_or_default())
    }

    /// Returns all consumers in the virtual host in one request. A user without access gets none, or
    /// from RabbitMQ 4.3 an error.
    ///
    /// # Errors
    /// See [`Management`].
    pub async fn consumers(&self) -> Result<Vec<Consumer>> {
        self.http.get("read the consumers", &["consumers", &self.vhost], &[]).await
    }
}

/// The URL without the password.
impl fmt::Display for Management {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.http.fmt(f)
    }
}

impl fmt::Debug for Management {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Management").field(&format_args!("{self}")).finish()
    }
}
