//! The stream of connection state changes.

use std::{fmt, time::SystemTime};

use tokio::sync::broadcast::{self, error::RecvError};

use super::{Client, ConnectionState};
use crate::util::{clock::Clock, sync::Mutex};

/// Events buffered for a slow receiver. A flapping connection produces a few per second.
const CAPACITY: usize = 256;

/// Identifies one of a client's two connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ConnectionRole {
    /// The connection used to publish.
    Publishing,
    /// The connection used to consume and declare.
    Consuming,
}

impl fmt::Display for ConnectionRole {
    /// `publishing` or `consuming`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Publishing => "publishing",
            Self::Consuming => "consuming",
        })
    }
}

/// One change of a connection's state, from [`Client::events`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionEvent {
    /// The connection that changed.
    pub connection: ConnectionRole,
    /// The new state.
    pub state: ConnectionState,
    /// The URL of the current or just-lost connection, without the password.
    pub address: Option<String>,
    /// When it changed.
    pub at: SystemTime,
    /// The number of events dropped before this one because the receiver lagged.
    pub missed: u64,
}

/// A receiver of connection events, returned by [`Client::events`].
#[derive(Debug)]
pub struct ConnectionEvents {
    events: broadcast::Receiver<ConnectionEvent>,
    missed: u64,
}

impl ConnectionEvents {
    /// Waits for the next event. Returns `None` after the last event of a closed or dropped client.
    ///
    /// # Cancellation
    /// Cancel safe: no event is lost.
    pub async fn next(&mut self) -> Option<ConnectionEvent> {
        loop {
            match self.events.recv().await {
                Ok(event) => {
                    let missed = std::mem::take(&mut self.missed);
                    return Some(ConnectionEvent { missed, ..event });
                }
                Err(RecvError::Lagged(missed)) => self.missed += missed,
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

impl Client {
    /// Subscribes to every state change of both connections, in order. A [`StateWatch`] shows only
    /// the latest state and can miss a fast reconnect. This reports each
    /// [`Lost`](ConnectionState::Lost) and [`Recovering`](ConnectionState::Recovering) transition.
    ///
    /// For your application's messages, see [`Event`](crate::Event).
    ///
    /// Use it for logs, alerts and metrics. A slow receiver never blocks the client. If it lags by
    /// more than 256 events, the next event reports how many it [missed](ConnectionEvent::missed).
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> acemq::Result<()> {
    /// # use acemq::{connection::ConnectionState, testing::MemoryBroker};
    /// # let broker = MemoryBroker::new();
    /// let mq = acemq::connect(broker.url()).await?;
    /// let mut events = mq.events();
    /// let watching = tokio::spawn(async move {
    ///     let mut losses = 0;
    ///     while let Some(event) = events.next().await {
    ///         println!("{} {:?}", event.connection, event.state);
    ///         if let ConnectionState::Lost(_) = event.state {
    ///             losses += 1;
    ///         }
    ///     }
    ///     losses
    /// });
    /// # let mut seen = mq.events();
    /// broker.drop_connections();
    /// # let mut back = 0;
    /// # while back < 2 {
    /// #     back += u32::from(seen.next().await.unwrap().state == ConnectionState::Connected);
    /// # }
    /// mq.close().await?;
    /// assert_eq!(watching.await.unwrap(), 2); // there are two connections
    /// # Ok(()) }
    /// ```
    ///
    /// [`StateWatch`]: super::StateWatch
    #[doc(alias = "connection_events")]
    #[must_use]
    pub fn events(&self) -> ConnectionEvents {
        self.0.event_sender.subscribe()
    }
}

/// Broadcasts the state changes of both connections.
#[derive(Debug)]
pub(super) struct EventSender {
    clock: Clock,
    /// `None` once the client is closed.
    events: Mutex<Option<broadcast::Sender<ConnectionEvent>>>,
}

impl EventSender {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, events: Mutex::new(Some(broadcast::Sender::new(CAPACITY))) }
    }

    pub(super) fn send(
        &self,
        connection: ConnectionRole,
        state: &ConnectionState,
        address: Option<&str>,
    ) {
        let events = self.events.lock();
        if let Some(events) = events.as_ref().filter(|events| events.receiver_count() > 0) {
            let address = address.map(str::to_owned);
            let state = state.clone();
            let at = self.clock.now();
            // The last receiver may have been dropped since the check.
            let _ = events.send(ConnectionEvent { connection, state, address, at, missed: 0 });
        }
    }

    /// Ends every receiver's stream.
    pub(super) fn close(&self) {
        self.events.lock().take();
    }

    fn subscribe(&self) -> ConnectionEvents {
        let events = match &*self.events.lock() {
            Some(events) => events.subscribe(),
            None => broadcast::channel(1).1,
        };
        ConnectionEvents { events, missed: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(number: usize) -> ConnectionState {
        ConnectionState::Lost(number.to_string())
    }

    #[tokio::test]
    async fn lagging_event_reader_gets_missed_count() {
        let event_sender = EventSender::new(Clock::start());
        let mut events = event_sender.subscribe();
        for number in 0..CAPACITY + 10 {
            event_sender.send(ConnectionRole::Consuming, &lost(number), None);
        }
        event_sender.close();
        let first = events.next().await.unwrap();
        assert_eq!((first.state, first.missed), (lost(10), 10));
        for number in 11..CAPACITY + 10 {
            let event = events.next().await.unwrap();
            assert_eq!((event.state, event.missed), (lost(number), 0));
        }
        assert_eq!(events.next().await, None);
        assert_eq!(event_sender.subscribe().next().await, None);
    }
}
