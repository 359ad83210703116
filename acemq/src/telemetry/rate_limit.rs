//! The time that callers wait for a rate limit.

use std::sync::LazyLock;

use metrics::Key;
use tokio::time::Instant;

use super::{
    bounded::Bounded,
    names::RATE_LIMIT_WAIT,
    recorder::{label, observe},
};

/// The most limits that get separate series.
const MAX_LIMITS: usize = 100;

/// A limit belongs to no client, so the process bounds the labels.
static METERS: LazyLock<Bounded<1, RateLimitMeter>> = LazyLock::new(|| Bounded::new(MAX_LIMITS));

#[derive(Clone, Debug)]
pub(crate) struct RateLimitMeter(Key);

impl RateLimitMeter {
    /// The limits `tenant/a` and `tenant/b` share a meter, as do all that have no name.
    pub(crate) fn of(name: Option<&str>) -> Self {
        let name = name.unwrap_or("local");
        let group = name.split_once('/').map_or(name, |(group, _)| group);
        METERS.get([group], |[group]| {
            Self(Key::from_parts(RATE_LIMIT_WAIT, vec![label("limit", group)]))
        })
    }

    pub(crate) fn waiting(&self) -> Waiting<'_> {
        Waiting { meter: self, since: Instant::now() }
    }
}

/// Records the wait when it is dropped, so that a cancelled one counts too.
pub(crate) struct Waiting<'a> {
    meter: &'a RateLimitMeter,
    since: Instant,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        observe(&self.meter.0, self.since.elapsed().as_secs_f64());
    }
}
