//! The settings that every consumer has, whatever its discipline.

use std::{any::TypeId, sync::Arc, time::Duration};

use super::reader::ReaderBuffer;
use crate::{
    connection::Client,
    consume::failures_queue::FailuresQueue,
    error::{Error, ErrorKind},
    handler::{BatchProcessor, Handling},
    rate_limit::RateLimit,
    retry::RetryPolicy,
};

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) client: Client,
    pub(crate) queue: Arc<str>,
    /// The subscription of which `queue` is a partition. Its name is the queue that handlers and
    /// idempotency keys see, so that a move to partitions changes neither.
    pub(crate) subscription: Option<Arc<str>>,
    /// Set if `queue` has the copies of another consumer's dead letters.
    pub(crate) reads_failures: Option<Arc<FailuresQueue>>,
    pub(crate) feed: Feed,
    pub(crate) handling: Handling,
    pub(crate) prefetch: u16,
    pub(crate) concurrency: usize,
    /// The policy that determines its delay queues, if it uses any.
    pub(crate) delays: Option<RetryPolicy>,
    pub(crate) exclusive: bool,
    pub(crate) declares: bool,
    pub(crate) rate_limit: Option<RateLimit>,
    /// Identifies a router by its message types and their handlers, sorted. Empty without one.
    pub(crate) routes: Arc<[(String, TypeId)]>,
}

/// How messages reach the user's code.
#[derive(Clone)]
pub(crate) enum Feed {
    /// A handler gets one message at a time.
    Each,
    /// A handler gets `size` messages, or as many as arrive within `wait`.
    Batches { size: u16, wait: Duration, processor: Arc<dyn BatchProcessor> },
    /// Some of the waiting messages take turns in one transaction.
    SharedTransactions(Arc<dyn BatchProcessor>),
    /// The application pulls the deliveries.
    Pull(Arc<dyn ReaderBuffer>),
}

impl Feed {
    /// What runs several messages together.
    pub(crate) fn batch_processor(&self) -> Option<&dyn BatchProcessor> {
        match self {
            Self::Batches { processor, .. } | Self::SharedTransactions(processor) => {
                Some(&**processor)
            }
            Self::Each | Self::Pull(_) => None,
        }
    }

    pub(crate) fn reader(&self) -> Option<&dyn ReaderBuffer> {
        if let Self::Pull(buffer) = self { Some(&**buffer) } else { None }
    }
}

pub(crate) fn consumer_error(queue: &str, kind: ErrorKind, action: &str, why: &str) -> Error {
    Error::new(kind, format!("cannot {action} the consumer of \"{queue}\": {why}"))
        .with_queue(queue)
}
