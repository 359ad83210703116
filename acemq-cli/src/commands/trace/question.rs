//! What a trace looks for.

use std::time::{Duration, SystemTime};

use acemq_sql::search::Window;

use crate::{
    failure::{Failure, Result},
    search::Term,
};

const DEFAULT_WINDOW: Duration = Duration::from_secs(24 * 60 * 60);
/// The default number of matching records, dead letters and instances.
pub(crate) const DEFAULT_LIMIT: usize = 20;
pub(super) const MAX_LIMIT: usize = 1_000;

pub(crate) struct Question {
    pub(super) term: Term,
    since: SystemTime,
    until: Option<SystemTime>,
    /// Whether the user stated a period, which is then searched even if the term is an id.
    pub(super) has_period: bool,
    pub(super) limit: usize,
    /// Whether looser matches are shown beside the closest.
    pub(super) is_loose: bool,
    /// The CLI's quoted arguments. The console has none.
    pub(super) command_line: Option<Vec<String>>,
}

impl Question {
    /// The window is a day long by default. Fails if it ends before it starts.
    pub(crate) fn new(
        term: Term,
        since: Option<SystemTime>,
        until: Option<SystemTime>,
        limit: usize,
        is_loose: bool,
    ) -> Result<Self> {
        let has_period = since.or(until).is_some();
        let end = until.unwrap_or_else(SystemTime::now);
        let since = since.or_else(|| end.checked_sub(DEFAULT_WINDOW)).unwrap_or(end);
        if since > end {
            return Err(Failure::usage("the period ends before it starts"));
        }
        Ok(Self { term, since, until, has_period, limit, is_loose, command_line: None })
    }

    pub(super) fn window(&self) -> Window {
        Window { since: self.since, until: self.until }
    }
}
