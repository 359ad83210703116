//! How a consumer passes its deliveries to the application.

use std::{sync::Arc, time::Duration};

use super::{failures_queue::FailuresQueue, reader_buffer::ReaderBuffer};
use crate::handler::BatchProcessor;

#[derive(Clone)]
pub(crate) enum Mode {
    /// A handler gets one message at a time.
    Single,
    /// A handler gets `size` messages, or as many as arrive within `wait`.
    Batches { size: u16, wait: Duration, processor: Arc<dyn BatchProcessor> },
    /// Some of the waiting messages take turns in one transaction. See [`super::batch_size`].
    SharedTransactions(Arc<dyn BatchProcessor>),
    /// The application pulls the deliveries.
    Pulled(Arc<dyn ReaderBuffer>),
    /// A handler gets the copies of another consumer's dead letters.
    Failures(Arc<FailuresQueue>),
}

impl Mode {
    /// What runs several messages together.
    pub(super) fn batch_processor(&self) -> Option<&dyn BatchProcessor> {
        match self {
            Self::Batches { processor, .. } | Self::SharedTransactions(processor) => {
                Some(&**processor)
            }
            Self::Single | Self::Pulled(_) | Self::Failures(_) => None,
        }
    }

    pub(super) fn reader(&self) -> Option<&dyn ReaderBuffer> {
        if let Self::Pulled(buffer) = self { Some(&**buffer) } else { None }
    }

    pub(super) fn failures(&self) -> Option<&FailuresQueue> {
        if let Self::Failures(queue) = self { Some(queue) } else { None }
    }
}
