//! The options of one pass over a queue.

use std::{fs::File, sync::Arc, time::Duration};

use bytes::Bytes;

use super::{queued::QueuedMessage, safety::Safety};
use crate::rate_limit::RateLimit;

pub(super) type Filter = Box<dyn Fn(&QueuedMessage) -> bool + Send + Sync>;
pub(super) type Observer = Box<dyn Fn(&QueuedMessage) + Send + Sync>;

#[derive(Default)]
pub(super) struct Settings {
    pub(super) from: Arc<str>,
    /// `None` discards.
    pub(super) into: Option<String>,
    /// Whether `into` also takes the messages that failed in another queue.
    pub(super) redirects: bool,
    /// Receives each message before it is discarded.
    pub(super) save_to: Option<Arc<File>>,
    pub(super) requires_complete: bool,
    pub(super) limit: u64,
    pub(super) deadline: Option<Duration>,
    pub(super) filter: Option<Filter>,
    pub(super) on_moved: Option<Observer>,
    pub(super) rate_limit: Option<RateLimit>,
    /// A replacement body, and its content type if that changes too.
    pub(super) body: Option<(Bytes, Option<String>)>,
    pub(super) keep_attempts: bool,
    pub(super) dry_run: bool,
    pub(super) safety: Safety,
}
