//! Reads a queue's declaration from RabbitMQ 4, which answers that question over AMQP 1.0.
//!
//! AMQP 0-9-1 cannot ask it. Its refusals of a declaration need the configure permission, are cut at
//! 255 bytes and fill the broker's log, and its other probes can take a message.
//!
//! A lookup uses the link's port and credentials, on a connection that closes after a second.

mod session;
mod value;

use std::{io, sync::Arc, time::Duration};

use tokio::{sync::Mutex, time::timeout};

use self::session::Session;
use super::{
    address::Address,
    connection::{handle::Connection, socket, token},
};
use crate::{
    error::Result,
    security::{CredentialsProvider, Tls},
    transport::Lookup,
};

/// How long lookups share a connection, and how long its close may take.
const LINGER: Duration = Duration::from_secs(1);

pub(super) struct Lookups {
    address: Address,
    tls: Option<Tls>,
    credentials: Option<CredentialsProvider>,
    /// Locked during a lookup, which takes the session out. One that fails thus discards it.
    session: Mutex<Option<Session>>,
}

impl Lookups {
    pub(super) fn new(
        address: Address,
        tls: Option<Tls>,
        credentials: Option<CredentialsProvider>,
    ) -> Arc<Self> {
        Arc::new(Self { address, tls, credentials, session: Mutex::default() })
    }

    pub(super) async fn queue(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        name: &str,
    ) -> Result<Lookup> {
        if !connection.quirks.has_lookups {
            return Ok(Lookup::Unavailable);
        }
        let action = format!("look up queue {name:?}");
        let (lookups, owner, name) = (Arc::clone(self), Arc::clone(connection), name.to_owned());
        connection.complete(action, async move { lookups.ask(&owner, &name).await }).await
    }

    async fn ask(self: Arc<Self>, connection: &Arc<Connection>, name: &str) -> Result<Lookup> {
        let mut slot = self.session.lock().await;
        let session = match slot.take() {
            Some(session) => Ok(session),
            None => {
                let bound = connection.step_timeout;
                let address = match &self.credentials {
                    Some(provider) => self.address.with_login(&token::load(provider, bound).await?),
                    None => self.address.clone(),
                };
                let tls = self.tls.as_ref();
                let socket = socket::open(&address, tls, bound, &mut Vec::new()).await?;
                connection.spawn(Arc::clone(&self).close_later(Arc::clone(connection)));
                Session::open(socket, &address).await
            }
        };
        let found = async {
            let mut session = session?;
            let found = session.queue(name).await?;
            *slot = Some(session);
            io::Result::Ok(found)
        };
        // A proxy may lack AMQP 1.0, the user may be at its connection limit, and an alarm bars requests.
        Ok(found.await.unwrap_or_else(|error| {
            tracing::debug!(queue = name, %error, "cannot look up the queue over AMQP 1.0");
            Lookup::Unavailable
        }))
    }

    async fn close_later(self: Arc<Self>, connection: Arc<Connection>) {
        let _ = timeout(LINGER, connection.ended()).await;
        // Still locked during the close, so that a link has at most one such connection.
        let mut slot = self.session.lock().await;
        if let Some(session) = slot.take() {
            let _ = timeout(LINGER, session.close()).await;
        }
    }
}
