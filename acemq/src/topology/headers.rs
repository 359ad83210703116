//! Bindings to headers exchanges.

use std::fmt;

use super::Topology;
use crate::{
    connection::Client,
    envelope::{HeaderValue, Headers},
    error::Result,
    transport::{BindTarget, BindingSpec},
};

const MATCH: &str = "x-match";

/// The match condition for [`Topology::bind_headers`].
///
/// Integers compare equal across widths, and text compares equal to bytes. A number never matches
/// text.
///
/// ```
/// use acemq::{Exchange, Queue, Topology, topology::HeaderMatch};
///
/// let topology = Topology::new()
///     .exchange(Exchange::headers("documents"))
///     .queue(Queue::new("reports"))
///     .bind_headers("reports", "documents", HeaderMatch::all().header("format", "pdf").header("pages", 1));
/// topology.check().unwrap();
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "pass this to `Topology::bind_headers`"]
pub struct HeaderMatch {
    how: &'static str,
    headers: Headers,
}

impl HeaderMatch {
    /// Requires all headers to match. Names must not start with `x-`.
    pub fn all() -> Self {
        Self::of("all")
    }

    /// Requires at least one header to match. Names must not start with `x-`.
    pub fn any() -> Self {
        Self::of("any")
    }

    /// Like [`all`](Self::all), but allows `x-` names, including the envelope's `x-acemq-…`
    /// headers. Requires RabbitMQ 3.10.
    pub fn all_with_x() -> Self {
        Self::of("all-with-x")
    }

    /// Like [`any`](Self::any), but allows `x-` names. Requires RabbitMQ 3.10.
    pub fn any_with_x() -> Self {
        Self::of("any-with-x")
    }

    fn of(how: &'static str) -> Self {
        Self { how, headers: Headers::new() }
    }

    /// Matches a header with this value.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<HeaderValue>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// Matches a header with any value.
    pub fn present(self, name: impl Into<String>) -> Self {
        self.header(name, HeaderValue::Null)
    }

    fn binding(&self, target: BindTarget, exchange: String) -> BindingSpec {
        let mut arguments = self.headers.clone();
        arguments.insert(MATCH.to_owned(), self.how.into());
        BindingSpec { target, exchange, routing_key: String::new(), arguments }
    }
}

impl Topology {
    /// Binds a queue to a headers exchange.
    pub fn bind_headers(
        mut self,
        queue: impl Into<String>,
        exchange: impl Into<String>,
        headers: HeaderMatch,
    ) -> Self {
        self.bindings.push(headers.binding(BindTarget::Queue(queue.into()), exchange.into()));
        self
    }

    /// Like [`bind_exchange`](Self::bind_exchange), where `source` is a headers exchange.
    pub fn bind_exchange_headers(
        mut self,
        destination: impl Into<String>,
        source: impl Into<String>,
        headers: HeaderMatch,
    ) -> Self {
        self.bindings
            .push(headers.binding(BindTarget::Exchange(destination.into()), source.into()));
        self
    }

    /// Binds a queue with a routing key and raw arguments, as RabbitMQ's definitions list a binding.
    /// Prefer [`bind`](Self::bind) and [`bind_headers`](Self::bind_headers).
    pub fn bind_with_arguments(
        self,
        queue: impl Into<String>,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
        arguments: Headers,
    ) -> Self {
        self.bind(queue, exchange, routing_key).last_binding_with(arguments)
    }

    /// Like [`bind_with_arguments`](Self::bind_with_arguments), for an exchange as the destination.
    pub fn bind_exchange_with_arguments(
        self,
        destination: impl Into<String>,
        source: impl Into<String>,
        routing_key: impl Into<String>,
        arguments: Headers,
    ) -> Self {
        self.bind_exchange(destination, source, routing_key).last_binding_with(arguments)
    }

    fn last_binding_with(mut self, arguments: Headers) -> Self {
        if let Some(binding) = self.bindings.last_mut() {
            binding.arguments = arguments;
        }
        self
    }
}

impl Client {
    /// Removes the binding with exactly this header match, if it exists.
    ///
    /// # Errors
    /// A connection error.
    pub async fn unbind_headers(
        &self,
        queue: &str,
        exchange: &str,
        headers: &HeaderMatch,
    ) -> Result<()> {
        let target = BindTarget::Queue(queue.to_owned());
        self.remove_binding(&headers.binding(target, exchange.to_owned())).await
    }

    /// Removes the exchange-to-exchange binding with exactly this header match, if it exists.
    ///
    /// # Errors
    /// A connection error.
    pub async fn unbind_exchange_headers(
        &self,
        destination: &str,
        source: &str,
        headers: &HeaderMatch,
    ) -> Result<()> {
        let target = BindTarget::Exchange(destination.to_owned());
        self.remove_binding(&headers.binding(target, source.to_owned())).await
    }
}

/// Describes the fault in a binding's header match, if any.
pub(super) fn fault(binding: &BindingSpec) -> Option<String> {
    let arguments = &binding.arguments;
    let how = arguments.get(MATCH)?.as_str()?;
    let mut names = arguments.keys().filter(|&name| name != MATCH).peekable();
    if names.peek().is_none() && how.starts_with("any") {
        return Some("uses `any` without headers and can never match; add a header".to_owned());
    }
    let ignored = names.find(|name| name.starts_with("x-") && !how.ends_with("-with-x"))?;
    Some(format!(
        "matches the header \"{ignored}\", but `{how}` ignores names that start with x-; use \
         `{how}_with_x`"
    ))
}

/// Formats a header match: `all format=pdf, pages=1`.
pub(super) fn shown(arguments: &Headers) -> Option<String> {
    let how = arguments.get(MATCH)?.as_str()?;
    let headers: Vec<String> = arguments
        .iter()
        .filter(|&(name, _)| name != MATCH)
        .map(|(name, value)| match value {
            HeaderValue::Null => name.escape_debug().to_string(),
            value => format!("{}={}", name.escape_debug(), Shown(value)),
        })
        .collect();
    Some(format!("{how} {}", headers.join(", ")))
}

struct Shown<'a>(&'a HeaderValue);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0, self.0.as_str(), self.0.as_i64()) {
            (_, Some(text), _) => text.escape_debug().fmt(f),
            (_, _, Some(number)) => number.fmt(f),
            (HeaderValue::Bool(value), ..) => value.fmt(f),
            (other, ..) => write!(f, "{other:?}"),
        }
    }
}
