//! Delay queues that a consumer declares on first use.

use std::collections::HashMap;

use tokio::sync::Mutex;

use super::objects::Objects;
use crate::{connection::Client, error::ErrorKind, retry::DelayQueue};

/// Those of one consumer, with `None` for one that its user may not declare. Locked during a declaration,
/// so that concurrent retries share it.
#[derive(Default)]
pub(crate) struct OnDemandDelayQueues(Mutex<HashMap<String, Option<DelayQueue>>>);

impl OnDemandDelayQueues {
    /// Declares a delay queue that leads back to `queue`, once. Returns whether it can be used.
    pub(crate) async fn declare(
        &self,
        client: &Client,
        queue: &str,
        delay_queue: &DelayQueue,
    ) -> bool {
        let mut declared = self.0.lock().await;
        if let Some(known) = declared.get(&delay_queue.name) {
            return known.is_some();
        }
        let declare = async {
            let objects = Objects::delay_queues(queue, std::slice::from_ref(delay_queue));
            objects.check_lengths()?;
            objects.provide(client).await
        };
        if let Err(error) = declare.await {
            tracing::warn!(queue, %error, "failed to declare a delay queue; waiting without it");
            if error.kind() == ErrorKind::Refused {
                declared.insert(delay_queue.name.clone(), None);
            }
            return false;
        }
        declared.insert(delay_queue.name.clone(), Some(delay_queue.clone()));
        true
    }

    /// Declares `name` again, if it is one of these.
    pub(crate) async fn redeclare(&self, client: &Client, queue: &str, name: &str) {
        let delay_queue = self.0.lock().await.remove(name).flatten();
        if let Some(delay_queue) = delay_queue {
            self.declare(client, queue, &delay_queue).await;
        }
    }

    /// Declares each again at its next use. A recreated queue has lost its binding to the retry
    /// exchange.
    pub(crate) async fn forget(&self) {
        self.0.lock().await.clear();
    }
}
