//! Delay queues that a consumer declares on first use.

use std::collections::HashMap;

use tokio::sync::Mutex;

use super::objects::Objects;
use crate::{connection::Client, retry::Rung};

/// Those of one consumer. Locked during a declaration, so that concurrent retries share it.
#[derive(Default)]
pub(crate) struct OnDemandDelayQueues(Mutex<HashMap<String, Rung>>);

impl OnDemandDelayQueues {
    /// Declares a delay queue that leads back to `queue`, once. Returns whether it can be used.
    pub(crate) async fn declare(&self, client: &Client, queue: &str, rung: &Rung) -> bool {
        let mut declared = self.0.lock().await;
        if declared.contains_key(&rung.name) {
            return true;
        }
        let declare = async {
            let objects = Objects::delay_queues(queue, std::slice::from_ref(rung));
            objects.check_lengths()?;
            objects.declare(&*client.consuming_link().await?).await
        };
        if let Err(error) = declare.await {
            tracing::warn!(queue, %error, "failed to declare a delay queue; waiting without it");
            return false;
        }
        declared.insert(rung.name.clone(), rung.clone());
        true
    }

    /// Declares `name` again, if it is one of these.
    pub(crate) async fn redeclare(&self, client: &Client, queue: &str, name: &str) {
        let rung = self.0.lock().await.remove(name);
        if let Some(rung) = rung {
            self.declare(client, queue, &rung).await;
        }
    }

    /// Declares each again at its next use. A recreated queue has lost its binding to the retry
    /// exchange.
    pub(crate) async fn forget(&self) {
        self.0.lock().await.clear();
    }
}
