//! The backoff between the attempts to resubscribe.

use std::{future::pending, sync::Arc, time::Duration};

use tokio::sync::watch;

use super::{Client, supervisor::ConnectionSupervisor};
use crate::{runtime::Backoff, transport::Link};

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// An exponential backoff that ends and resets when its connection reconnects.
pub(crate) struct ResubscribeBackoff {
    backoff: Backoff,
    links: watch::Receiver<Option<Arc<dyn Link>>>,
}

impl ResubscribeBackoff {
    pub(crate) fn new(client: &Client) -> Self {
        Self::on(&client.0.consuming)
    }

    /// For direct replies, which arrive on the publishing connection.
    pub(crate) fn for_direct_replies(client: &Client) -> Self {
        Self::on(&client.0.publishing)
    }

    fn on(connection: &ConnectionSupervisor) -> Self {
        Self { backoff: Backoff::new(MIN_BACKOFF, MAX_BACKOFF), links: connection.links() }
    }

    pub(crate) async fn pause(&mut self) {
        tokio::select! {
            () = self.backoff.pause() => {}
            () = reconnected(&mut self.links) => self.backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF),
        }
    }
}

async fn reconnected(links: &mut watch::Receiver<Option<Arc<dyn Link>>>) {
    while links.changed().await.is_ok() {
        if links.borrow_and_update().is_some() {
            return;
        }
    }
    // The client was dropped.
    pending().await
}
