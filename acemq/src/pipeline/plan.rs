//! A pipeline's shared state: its name, steps and their destinations.

use super::changes::Changes;
use crate::{connection::Client, publish::Publisher};

/// A pipeline as declared in this process.
pub(super) struct Plan {
    pub(super) client: Client,
    pub(super) name: String,
    /// The step names, in order. Empty when joining a pipeline declared elsewhere.
    pub(super) steps: Vec<String>,
    /// The pipeline and its steps, as `name:first,second`.
    pub(super) declared: String,
    pub(super) changes: Changes,
    /// Whether each hop gets its own message id.
    pub(super) is_shared_with_family: bool,
    /// One publisher per step.
    publishers: Vec<Publisher<()>>,
}

impl Plan {
    pub(super) fn new(
        client: Client,
        name: String,
        steps: Vec<String>,
        is_shared_with_family: bool,
    ) -> Self {
        // The default message type is the pipeline's name, as for its input.
        let publisher = |step: &String| client.publisher(&*name, step).message_type(&*name);
        Self {
            publishers: steps.iter().map(publisher).collect(),
            declared: format!("{name}:{}", steps.join(",")),
            changes: Changes::default(),
            client,
            name,
            steps,
            is_shared_with_family,
        }
    }

    /// Returns a publisher for the destination, reusing a declared step's if possible.
    pub(super) fn publisher(&self, exchange: &str, routing_key: &str) -> Publisher<()> {
        if exchange == self.name {
            let known = self.publishers.iter().find(|known| known.routing_key() == routing_key);
            if let Some(known) = known {
                return known.clone();
            }
        }
        self.client.publisher(exchange, routing_key)
    }

    pub(super) fn declares_step(&self, name: &str) -> bool {
        self.steps.iter().any(|step| step == name)
    }

    pub(super) fn queue_of(&self, step: &str) -> String {
        format!("{}.{step}", self.name)
    }
}
