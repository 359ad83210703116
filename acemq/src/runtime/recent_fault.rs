//! A fault that health reports for a while, because its component cannot see it end.

use std::time::Duration;

use tokio::time::Instant;

use super::Condition;
use crate::util::sync::Mutex;

#[derive(Debug)]
pub(crate) struct RecentFault {
    lasts: Duration,
    latest: Mutex<Option<(Instant, String)>>,
}

impl RecentFault {
    pub(crate) fn lasting(lasts: Duration) -> Self {
        Self { lasts, latest: Mutex::default() }
    }

    pub(crate) fn raise(&self, detail: String) {
        *self.latest.lock() = Some((Instant::now(), detail));
    }

    pub(crate) fn clear(&self) {
        *self.latest.lock() = None;
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        let latest = self.latest.lock();
        let (_, detail) = latest.as_ref().filter(|(at, _)| at.elapsed() < self.lasts)?;
        Some(Condition::Degraded(detail.clone()))
    }
}
