//! Everything that keeps consumers from starting on their queues, collected for one error.

use crate::{
    consume::run::{Settings, consumer_error},
    error::{ErrorKind, Result},
    topology::Missing,
};

#[derive(Default)]
pub(crate) struct Obstacles {
    pub(crate) missing: Missing,
    /// The dead-letter and parking queues that a consumer with `declare(false)` lacks. It loses nothing
    /// without them, so alone they are a warning.
    pub(super) optional: Vec<String>,
    /// Each unmet need, with the queues that fail it.
    unmet: Vec<(&'static str, Vec<String>)>,
}

impl Obstacles {
    pub(super) fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.unmet.is_empty()
    }

    pub(super) fn add_unmet(&mut self, queue: &str, reasons: Vec<&'static str>) {
        for reason in reasons {
            match self.unmet.iter_mut().find(|(known, _)| *known == reason) {
                Some((_, queues)) => queues.push(queue.to_owned()),
                None => self.unmet.push((reason, vec![queue.to_owned()])),
            }
        }
    }

    /// The unmet needs, which name their queues if those are not only `queue`.
    fn reasons(&self, queue: &str) -> impl Iterator<Item = String> {
        self.unmet.iter().map(move |(reason, queues)| match &**queues {
            [only] if only == queue => (*reason).to_owned(),
            _ => format!("for {queues:?}: {reason}"),
        })
    }

    /// Fails the start of the consumer with these settings, unless there is no obstacle.
    pub(super) fn check(mut self, Settings { queue, declares, .. }: &Settings) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        let kind = match (self.missing.is_empty(), declares) {
            (true, _) => ErrorKind::Config,
            (false, true) => ErrorKind::Refused,
            (false, false) => ErrorKind::NotFound,
        };
        self.optional.iter().for_each(|name| self.missing.add_queue(name));
        let mut reasons = Vec::from_iter(self.reasons(queue));
        if !self.missing.is_empty() {
            reasons.push(self.missing.explain(queue));
        }
        Err(self.missing.annotate(consumer_error(queue, kind, "start", &reasons.join("; also, "))))
    }
}
