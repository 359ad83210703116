//! What a builder has collected for the start of a pipeline.

use std::{fmt, sync::Arc};

use super::{encoder::Encoder, handler::MakeConsumer, options::StepOptions};
use crate::connection::Client;

/// A pipeline's settings, and the steps added so far.
pub struct Declaration<In> {
    pub(super) client: Client,
    pub(super) name: String,
    pub(super) like_family: bool,
    pub(super) derives_hop_ids: bool,
    /// Encodes the pipeline's input.
    pub(super) entry: Option<Arc<dyn Encoder<In>>>,
    pub(super) declared: Vec<(StepOptions, MakeConsumer)>,
}

impl<In> Declaration<In> {
    pub(super) fn new(client: Client, name: String) -> Self {
        Self {
            client,
            name,
            like_family: false,
            derives_hop_ids: false,
            entry: None,
            declared: Vec::new(),
        }
    }
}

impl<In> fmt::Debug for Declaration<In> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels: Vec<String> = self.declared.iter().map(|(step, _)| step.label()).collect();
        f.debug_struct("Declaration")
            .field("pipeline", &self.name)
            .field("declared", &labels)
            .finish_non_exhaustive()
    }
}
