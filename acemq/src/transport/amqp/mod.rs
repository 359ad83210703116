//! The AMQP 0-9-1 client for RabbitMQ.
//!
//! The layers, from the bottom: `frame`, `address`, `error`, `limits`, `connection`, `channel`,
//! `lookup`, `link`, `dial`. Each imports only from earlier ones, which a test enforces.
//!
//! A channel encodes frames into its own buffer on the caller's task. The connection's driver
//! writes those buffers and routes incoming frames back. A link never reconnects; the client
//! dials a new one.

mod address;
mod channel;
mod connection;
mod dial;
mod error;
mod frame;
#[cfg(all(any(test, fuzzing), feature = "_management"))]
pub(crate) mod fuzzing;
mod limits;
mod link;
mod lookup;

#[cfg(test)]
mod tests;

use std::sync::Arc;

#[cfg(feature = "_management")]
pub(crate) use self::address::{
    endpoint::Endpoint,
    parts::{decode, virtual_host},
};
use self::{address::Address, dial::Target};
use super::{DialOptions, Link, Transport};
use crate::{error::Result, security::Access, util::BoxFuture};

/// A broker behind one or several `amqp://` or `amqps://` addresses.
#[derive(Debug)]
pub(crate) struct AmqpTransport {
    target: Target,
}

impl AmqpTransport {
    /// One URL with default settings.
    #[cfg(test)]
    pub(crate) fn new(url: &str) -> Result<Self> {
        Self::at([url], Access::default())
    }

    /// Parses the URLs with [`Address::parse`].
    pub(crate) fn at<'a>(urls: impl IntoIterator<Item = &'a str>, access: Access) -> Result<Self> {
        let addresses: Result<_> = urls.into_iter().map(Address::parse).collect();
        Ok(Self { target: Target::new(addresses?, access)? })
    }
}

impl Transport for AmqpTransport {
    fn name(&self) -> &'static str {
        "amqp"
    }

    fn server(&self) -> Option<(&str, u16)> {
        self.target.only_address().map(|address| (&*address.host, address.port))
    }

    fn dial(&self, options: DialOptions) -> BoxFuture<'_, Result<Arc<dyn Link>>> {
        Box::pin(dial::dial(&self.target, options))
    }
}
